"""A throwaway server for an application's tests."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass

__all__ = ["Server", "temporary_server"]

_BANNER = re.compile(r"IDB_ADDR='?(?:idb://)?([^'\s]+).*\s(https?://[\w.]+:\d+)\S* +the dashboard", re.DOTALL)


@dataclass(frozen=True)
class Server:
    url: str
    http_url: str


@contextlib.contextmanager
def temporary_server(*flags: str, binary: str | os.PathLike[str] = "") -> Iterator[Server]:
    """Runs `idb dev` with temporary data, on free ports. The default binary is $IDB_TEST_BINARY, or `idb`."""
    binary = binary or os.environ.get("IDB_TEST_BINARY") or "idb"
    env = {name: value for name, value in os.environ.items() if not name.startswith("IDB_")}
    with tempfile.TemporaryDirectory(prefix="idb-test-") as directory:
        command = [binary, "dev", "--port=0", "--data", directory, *flags]
        # The server drops the lines of its log that do not fit into the pipe.
        with subprocess.Popen(command, env=env, stderr=subprocess.PIPE, text=True) as process:
            try:
                yield _await_banner(process)
            finally:
                process.kill()


def _await_banner(process: subprocess.Popen[str]) -> Server:
    output = ""
    for line in process.stderr or ():
        output += line
        if found := _BANNER.search(output):
            return Server("idb://" + found[1], found[2])
    raise RuntimeError(f"idb dev did not start: {output}")
