"""The servers' CPU time per operation, with the same documents in clusters of three sizes."""

import statistics
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from random import Random

from orders.clusters import Idb
from orders.data import Document
from orders.settings import ComparisonError, Settings
from pymongo.collection import Collection

CLUSTERS = ((3, 8), (12, 32), (30, 80))  # nodes and shard groups
DOCUMENTS, PER_TENANT = 20_000, 500
TENANTS = DOCUMENTS // PER_TENANT
STEP_SECONDS = 1.5


class ManyNodes(Idb):
    CLIENT_PORT, PEER_PORT, HTTP_PORT, MONGO_PORT = PORTS = (25700, 25800, 25900, 26000)


@dataclass(frozen=True)
class Step:
    name: str
    run: Callable[[Collection[Document], int], bool]  # with a document's number; it checks the result
    target: float | None = None  # the highest ratio of the large cluster to the small one


def last_ten(items: Collection[Document], n: int, tenant: str) -> bool:
    found = items.find({tenant: n % TENANTS}).sort("created", -1).limit(10)
    return [d["created"] // TENANTS for d in found] == list(range(PER_TENANT - 1, PER_TENANT - 11, -1))


def update(items: Collection[Document], filter: Document) -> bool:
    return items.update_one(filter, {"$inc": {"visits": 1}}).modified_count == 1


def create(items: Collection[Document], _: int) -> bool:
    return items.database[f"c{time.monotonic_ns()}"].create_index("a") == "a_1"


STEPS = [
    Step("`findOne` by `_id`", lambda c, n: c.find_one({"_id": n}) is not None),
    Step("`$inc` by `_id`", lambda c, n: update(c, {"_id": n})),
    Step("`findOne` by a unique key", lambda c, n: c.find_one({"email": f"u{n}@example.com"}) is not None, 2),
    Step("Last 10 of a tenant, local index", lambda c, n: last_ten(c, n, "shop")),
    Step("Last 10 of a tenant, global index", lambda c, n: last_ten(c, n, "tenant"), 3),
    Step("`updateOne` by the global index", lambda c, n: update(c, {"tenant": n % TENANTS}), 3),
    Step("Count of a tenant, global index", lambda c, n: c.count_documents({"tenant": n % TENANTS}) == PER_TENANT),
    Step("Estimated count", lambda c, _: c.estimated_document_count() == DOCUMENTS),
    Step("The same, up to 10 s old", lambda c, _: c.estimated_document_count(maxStalenessMS=10_000) == DOCUMENTS),
    Step("Create a collection with an index", create),
]


def load(items: Collection[Document]) -> None:
    items.insert_many(
        {"_id": n, "email": f"u{n}@example.com", "tenant": n % TENANTS, "shop": n % TENANTS, "created": n}
        for n in range(DOCUMENTS)
    )
    items.create_index("email", unique=True)
    items.create_index([("shop", 1), ("created", -1)])
    name = items.create_index([("tenant", 1), ("created", -1)])
    items.database.command("collMod", items.name, index={"name": name, "global": True})


def idle_rate(idb: Idb) -> float:
    """Returns the CPU seconds that the idle servers use in a second."""
    cpu, start = idb.cpu_seconds(), time.monotonic()
    time.sleep(2 * STEP_SECONDS)
    return (idb.cpu_seconds() - cpu) / (time.monotonic() - start)


def cost(idb: Idb, step: Step, idle: float, random: Random) -> float:
    """Returns the CPU milliseconds of one operation."""
    cpu, start, done = idb.cpu_seconds(), time.monotonic(), 0
    while time.monotonic() - start < STEP_SECONDS:
        if not step.run(idb.client.scale.items, random.randrange(DOCUMENTS)):
            raise ComparisonError(f"{step.name} has a wrong result")
        done += 1
    return 1000 * (idb.cpu_seconds() - cpu - idle * (time.monotonic() - start)) / done


def costs(settings: Settings, nodes: int, groups: int) -> list[float]:
    """Returns the median of the rounds for each step."""
    random, rounds = Random(1), []
    settings = replace(settings, nodes=nodes, cache_mib=128, init_args=[*settings.init_args, f"--shards={groups}"])
    with ExitStack() as stack:
        idb = ManyNodes(settings, stack)
        idb.start()
        load(idb.client.scale.items)
        for step in STEPS:
            cost(idb, step, 0, random)  # opens the connections, and fills the caches
        for _ in range(settings.rounds):
            idle = idle_rate(idb)
            print(f"{nodes} idle nodes use {1000 * idle:.0f} ms of CPU a second")
            rounds.append([cost(idb, step, idle, random) for step in STEPS])
    return [statistics.median(of_step) for of_step in zip(*rounds, strict=True)]


def measure(settings: Settings) -> bool:
    small, medium, large = (costs(settings, nodes, groups) for nodes, groups in CLUSTERS)
    names = [f"{nodes} nodes, {groups} groups (ms)" for nodes, groups in CLUSTERS]
    print(f"\n| Operation | {' | '.join(names)} | Ratio | Target |\n|---|---|---|---|---|---|")
    met = True
    for step, few, more, many in zip(STEPS, small, medium, large, strict=True):
        print(f"| {step.name} | {few:.2f} | {more:.2f} | {many:.2f} | {many / few:.1f} | {step.target or ''} |")
        met &= step.target is None or many / few <= step.target
    return met
