"""What the Python checks share. URI names the database; scripts/drivers/apps_test.go describes the protocol."""

import asyncio
import inspect
import os
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

uri = os.environ["URI"]
db_name = urlsplit(uri).path[1:]
failed = []
loop = asyncio.new_event_loop()


def step(fn):
    """Runs a function as one step of the check. Later steps run even if it fails."""
    name = fn.__name__.replace("_", " ")
    try:
        if inspect.iscoroutinefunction(fn):
            loop.run_until_complete(fn())
        else:
            fn()
        print("ok  ", name, file=sys.__stdout__, flush=True)
    except Exception:
        failed.append(name)
        print("FAIL", name, traceback.format_exc(limit=-4), file=sys.__stdout__, flush=True)


def kill_node():
    print("kill", file=sys.__stdout__, flush=True)
    same(sys.stdin.readline(), "killed\n")


def same(got, want):
    assert got == want, f"got {got!r}, want {want!r}"


def raises(kind, fn):
    try:
        fn()
    except kind:
        return
    raise AssertionError(f"no {kind.__name__}")


def until(what, fn, seconds=60):
    end = time.monotonic() + seconds
    while not fn():
        assert time.monotonic() < end, "timed out waiting for " + what
        time.sleep(0.1)


def together(n, fn):
    """Runs n calls concurrently, and fails unless all succeed."""
    with ThreadPoolExecutor(n) as pool:
        list(pool.map(fn, range(n)))


def done():
    """Exits without waiting for the application's threads."""
    if not failed:
        print("done", file=sys.__stdout__, flush=True)
    os._exit(1 if failed else 0)
