"""Compares 64 concurrent gets and puts with PyMongo's on one cluster, and checks that memory stays flat.

The environment has IDB_URL and IDB_TEST_MONGO_URL, and optionally ROUNDS, ROUND_OPERATIONS and OPERATIONS.
"""

import asyncio
import os
import resource
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from pymongo import AsyncMongoClient, MongoClient

import impossibledb

CONCURRENCY = 64
KEYS = [f"key{n}" for n in range(2000)]
DOCUMENT = {f"text{n}": "x" * 110 for n in range(8)} | {"count": 7, "ratio": 0.5, "active": True, "tags": ["a", "b"]}
ROUNDS = int(os.environ.get("ROUNDS") or 3)
ROUND_OPERATIONS = int(os.environ.get("ROUND_OPERATIONS") or 5000)
OPERATIONS = int(os.environ.get("OPERATIONS") or 1_000_000)
MAX_GROWTH_MIB = 4

#: Runs a number of operations.
Load = Callable[[int], None]


def on_tasks(loop: asyncio.AbstractEventLoop, operation: Callable[[str], Awaitable[object]], count: int) -> None:
    async def work(first: int) -> None:
        for n in range(first, count, CONCURRENCY):
            assert await operation(KEYS[n % len(KEYS)])

    loop.run_until_complete(asyncio.gather(*(loop.create_task(work(n)) for n in range(CONCURRENCY))))


def on_threads(operation: Callable[[str], object], count: int) -> None:
    def work(first: int) -> None:
        for n in range(first, count, CONCURRENCY):
            assert operation(KEYS[n % len(KEYS)])

    with ThreadPoolExecutor(CONCURRENCY) as pool:
        list(pool.map(work, range(CONCURRENCY)))


def compare(name: str, ours: Load, theirs: Load) -> bool:
    """Prints the medians of alternating rounds."""
    rates: dict[Load, list[float]] = {ours: [], theirs: []}
    cpu = dict.fromkeys(rates, 0.0)
    for load in rates:
        load(len(KEYS))
    for number in range(ROUNDS):
        for load in (ours, theirs) if number % 2 else (theirs, ours):
            started, used = time.perf_counter(), time.process_time()
            load(ROUND_OPERATIONS)
            rates[load].append(ROUND_OPERATIONS / (time.perf_counter() - started))
            cpu[load] += (time.process_time() - used) * 1e6 / ROUND_OPERATIONS / ROUNDS
    our, their = statistics.median(rates[ours]), statistics.median(rates[theirs])
    print(f"| {name} | {our:,.0f} | {their:,.0f} | {our / their:.2f} | {cpu[ours]:.0f} | {cpu[theirs]:.0f} |")
    return our >= their


def memory_is_flat(put: Load, get: Load) -> bool:
    peaks = []
    for _ in range(10):
        put(OPERATIONS // 100)
        get(OPERATIONS * 9 // 100)
        peaks.append(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 2 ** (20 if sys.platform == "darwin" else 10))
    print(f"Python, peak MiB after each tenth of {OPERATIONS:,} operations:", *(f"{peak:.1f}" for peak in peaks))
    return peaks[-1] - peaks[0] < MAX_GROWTH_MIB


def main() -> bool:
    url, mongo_url = os.environ["IDB_URL"], os.environ["IDB_TEST_MONGO_URL"]
    loop = asyncio.new_event_loop()
    async_client = impossibledb.AsyncClient(url)
    async_mongo: AsyncMongoClient[Any] = AsyncMongoClient(mongo_url)
    with impossibledb.Client(url) as client, MongoClient[Any](mongo_url) as mongo:
        ours, async_ours = client.collection("bench.python"), async_client.collection("bench.python")
        theirs, async_theirs = mongo.bench.python, async_mongo.bench.python
        put = partial(on_tasks, loop, lambda key: async_ours.put(key, DOCUMENT))
        get = partial(on_tasks, loop, async_ours.get)
        put(len(KEYS))
        met = [memory_is_flat(put, get)]  # first, before threads and PyMongo have raised the peak
        print("\n| Python | SDK, ops/s | PyMongo, ops/s | Ratio | SDK, CPU µs | PyMongo, CPU µs |")
        print("|---|---|---|---|---|---|")
        their_put = partial(on_tasks, loop, lambda key: async_theirs.replace_one({"_id": key}, DOCUMENT, upsert=True))
        their_get = partial(on_tasks, loop, lambda key: async_theirs.find_one({"_id": key}))
        met += [compare("asyncio put", put, their_put), compare("asyncio get", get, their_get)]
        put, get = partial(on_threads, lambda key: ours.put(key, DOCUMENT)), partial(on_threads, ours.get)
        their_put = partial(on_threads, lambda key: theirs.replace_one({"_id": key}, DOCUMENT, upsert=True))
        their_get = partial(on_threads, lambda key: theirs.find_one({"_id": key}))
        met += [compare("threads put", put, their_put), compare("threads get", get, their_get)]
    loop.run_until_complete(async_client.close())
    loop.run_until_complete(async_mongo.close())
    loop.close()
    return all(met)


if __name__ == "__main__":
    sys.exit(0 if main() else "a target was missed")
