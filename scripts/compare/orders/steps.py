"""The workload `orders`: an order database."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

from bson.raw_bson import RawBSONDocument
from pymongo import IndexModel
from pymongo.client_session import ClientSession

from .data import Document
from .settings import ComparisonError
from .trial import Kind, Trial, Workload

WORKERS = 8
INSERT_BATCH = 1000
WRITES = 500
TRANSACTIONS = 800

WORKLOAD = Workload("shop", lambda settings: f"{settings.orders:,} orders, {settings.jobs:,} jobs")
step = WORKLOAD.step


def _aggregate(t: Trial, *pipeline: Document) -> list[Document]:
    with t.timed():
        return list(t.db.orders.aggregate(list(pipeline)))


def _new_orders(t: Trial, count: int, series: int) -> list[Document]:
    """Returns orders whose IDs and dates no other round or series uses."""
    first = len(t.data.orders) + (2 * t.number + series) * max(WRITES, TRANSACTIONS)
    return [t.data.order(t.rng, i, i) for i in range(first, first + count)]


@step("`insertMany` of all orders", Kind.LOAD)
def insert_many(t: Trial) -> object:
    for name in t.db.list_collection_names():
        t.db.drop_collection(name)
    t.db.customers.insert_many(t.data.customers())
    t.db.stock.insert_many(t.data.stock())
    with t.timed():
        for i in range(0, len(t.data.orders), INSERT_BATCH):
            t.db.orders.insert_many([RawBSONDocument(order) for order in t.data.orders[i : i + INSERT_BATCH]])
    return t.db.orders.estimated_document_count()


@step("Build three indexes", Kind.LOAD)
def build_indexes(t: Trial) -> object:
    t.db.orders.drop_indexes()
    indexes = [IndexModel([("customer", 1), ("date", -1)]), IndexModel("date"), IndexModel("items.sku")]
    with t.timed():
        return t.db.orders.create_indexes(indexes)


@step("`findOne` by `_id`", Kind.SMALL_READ)
def find_one(t: Trial) -> object:
    ids = [t.rng.randrange(len(t.data.orders)) for _ in range(2000)]
    return t.each(ids, lambda i: t.db.orders.find_one({"_id": i}))


@step("Last 10 orders of a customer", Kind.SMALL_READ)
def last_orders(t: Trial) -> object:
    customers = [t.rng.randrange(t.data.customer_count) for _ in range(500)]
    return t.each(customers, lambda c: list(t.db.orders.find({"customer": c}).sort("date", -1).limit(10)))


@step("Page 50 by date (`skip` 1,000, `limit` 20)", Kind.SMALL_READ)
def page(t: Trial) -> object:
    return t.each(range(100), lambda _: list(t.db.orders.find().sort("date", -1).skip(1000).limit(20)))


@step("`countDocuments` of one SKU", Kind.SMALL_READ)
def count(t: Trial) -> object:
    skus = [t.data.any_sku(t.rng) for _ in range(300)]
    return t.each(skus, lambda sku: t.db.orders.count_documents({"items.sku": sku}))


JOIN_CUSTOMER = {"$lookup": {"from": "customers", "localField": "customer", "foreignField": "_id", "as": "buyer"}}


@step("20 orders with their customers (`$lookup`)", Kind.SMALL_READ)
def lookup(t: Trial) -> object:
    dates = [t.data.date(t.rng.randrange(len(t.data.orders) - 20)) for _ in range(200)]
    pipelines: list[list[Document]] = [
        [{"$match": {"date": {"$gte": date}}}, {"$sort": {"date": 1}}, {"$limit": 20}, JOIN_CUSTOMER] for date in dates
    ]
    return t.each(pipelines, lambda pipeline: list(t.db.orders.aggregate(pipeline)))


@step("Read the whole collection", Kind.READ)
def scan(t: Trial) -> object:
    with t.timed():  # The checksum does not depend on the order, which is unspecified.
        return sum(hash((o["_id"], o["date"], o["total"], len(o["items"]))) for o in t.db.orders.find())


@step("Best SKUs (`$unwind`, `$group`)", Kind.READ)
def best_skus(t: Trial) -> object:
    return _aggregate(
        t,
        {"$unwind": "$items"},
        {"$group": {"_id": "$items.sku", "sold": {"$sum": "$items.quantity"}}},
        {"$sort": {"sold": -1, "_id": 1}},
        {"$limit": 10},
    )


@step("`$group` by month", Kind.READ)
def by_month(t: Trial) -> object:
    month = {"year": {"$year": "$date"}, "month": {"$month": "$date"}}
    return _aggregate(
        t,
        {"$group": {"_id": month, "orders": {"$sum": 1}, "revenue": {"$sum": "$total"}}},
        {"$sort": {"_id": 1}},
    )


@step("Join all orders and group by country", Kind.READ)
def join_group(t: Trial) -> object:
    return _aggregate(
        t,
        JOIN_CUSTOMER,
        {"$unwind": "$buyer"},
        {"$group": {"_id": "$buyer.country", "orders": {"$sum": 1}, "revenue": {"$sum": "$total"}}},
        {"$sort": {"_id": 1}},
    )


@step("16 clients, no driver: read by `_id`", Kind.READ, rate=True)
def raw_get(t: Trial) -> object:
    return _without_driver(t, "R")


@step("16 clients, no driver: equality of 10 documents", Kind.READ, rate=True)
def raw_equality(t: Trial) -> object:
    return _without_driver(t, "Qeq")


def _without_driver(t: Trial, workload: str) -> int:
    """Runs the Go load program on its own collection. It checks for errors, not for contents."""
    documents = min(len(t.data.orders) // 4, 50_000)
    results = t.cluster.directory / "load.jsonl"

    def load(*arguments: str) -> None:
        common = ["-peer=mongowire", f"-endpoints={','.join(t.cluster.endpoints())}", "-c=16", f"-n={documents}"]
        subprocess.run([t.settings.load, *common, f"-out={results}", *arguments], stdout=subprocess.DEVNULL, check=True)

    collection = t.cluster.client.load.docs
    if collection.find_one() is None:
        load("-workload=preload")
        load("-workload=index")
    with t.timed():
        load(f"-workload={workload}", "-warm=0s", "-dur=2s")
    result = json.loads(results.read_text().splitlines()[-1])
    if result["Errs"] or not result["Ops"]:
        raise ComparisonError(f"{t.cluster.name}: {result['Errs']} requests failed, {result['Note']}")
    t.seconds = 1 / result["OpsPerSec"]
    t.cpu_seconds /= result["Ops"]
    t.client_seconds /= result["Ops"]
    return collection.estimated_document_count()


@step("`insertOne`", Kind.WRITE)
def insert_one(t: Trial) -> object:
    orders = _new_orders(t, WRITES, series=0)
    return t.stored("orders", t.each(orders, lambda order: t.db.orders.insert_one(order).inserted_id))


@step("`$inc` by `_id`", Kind.WRITE)
def increment(t: Trial) -> object:
    ids = [t.rng.randrange(len(t.data.orders)) for _ in range(WRITES)]
    modified = t.each(ids, lambda i: t.db.orders.update_one({"_id": i}, {"$inc": {"total": 1}}).modified_count)
    return modified, t.stored("orders", ids)


@step("`updateOne` by an index", Kind.WRITE)
def update_by_index(t: Trial) -> object:
    orders = [t.data.any_order(t.rng) for _ in range(WRITES)]
    filters = [{"customer": order["customer"], "date": order["date"]} for order in orders]
    update = {"$set": {"status": f"reviewed-{t.number}"}}
    modified = t.each(filters, lambda where: t.db.orders.update_one(where, update).modified_count)
    return modified, t.stored("orders", [order["_id"] for order in orders])


@step(f"{TRANSACTIONS} transactions of four statements, {WORKERS} clients", Kind.WRITE)
def transactions(t: Trial) -> object:
    orders = _new_orders(t, TRANSACTIONS, series=1)

    def place(order: Document) -> None:
        customer, item = {"_id": order["customer"]}, order["items"][0]

        def statements(session: ClientSession) -> None:
            t.db.customers.find_one(customer, session=session)
            t.db.orders.insert_one(order, session=session)
            t.db.stock.update_one({"_id": item["sku"]}, {"$inc": {"available": -item["quantity"]}}, session=session)
            t.db.customers.update_one(customer, {"$inc": {"spent": order["total"]}}, session=session)

        with t.cluster.client.start_session() as session:
            session.with_transaction(statements)

    with t.timed(), ThreadPoolExecutor(WORKERS) as pool:
        list(pool.map(place, orders))
    return (
        t.stored("orders", [order["_id"] for order in orders]),
        t.stored("customers", [order["customer"] for order in orders]),
        t.stored("stock", [order["items"][0]["sku"] for order in orders]),
    )


@step(f"{WORKERS} workers claim all jobs (`findAndModify`, sorted)", Kind.WRITE)
def claims(t: Trial) -> object:
    ids = range(t.number * t.settings.jobs, (t.number + 1) * t.settings.jobs)
    t.db.jobs.create_index([("state", 1), ("due", 1)])
    t.db.jobs.insert_many([{"_id": i, "state": "ready", "due": t.rng.random()} for i in ids])

    def work(worker: int) -> list[int]:
        claim = {"$set": {"state": "claimed", "worker": worker}}
        claimed = []
        while job := t.db.jobs.find_one_and_update({"state": "ready"}, claim, sort=[("due", 1)]):
            claimed.append(job["_id"])
        return claimed

    with t.timed(), ThreadPoolExecutor(WORKERS) as pool:
        claimed = list(pool.map(work, range(WORKERS)))
    return sorted(job for jobs in claimed for job in jobs)
