"""dlt's MongoDB source loads collections into DuckDB: whole, in parallel and incrementally."""

import os
import sys
import tempfile
from datetime import datetime, timedelta

import dlt
from bson import Decimal128
from pymongo import MongoClient

from steps import done, kill_node, same, step, uri

directory = tempfile.mkdtemp()
os.environ.update(RUNTIME__DLTHUB_TELEMETRY="false", DLT_DATA_DIR=directory)
sys.path.append("checkout/sources")  # what `dlt init mongodb duckdb` copies into a project
from mongodb import mongodb  # noqa: E402

pipeline = dlt.pipeline("shop", destination=dlt.destinations.duckdb(directory + "/shop.duckdb"), dataset_name="raw")
db = MongoClient(uri).get_database()
start = datetime(2026, 1, 1)
db.customers.insert_one({"name": "Ada", "address": {"city": "London"}, "balance": Decimal128("1.50")})
db.orders.insert_many(
    {"_id": n, "total": n, "items": [{"sku": "a"}, {"sku": "b"}], "updated": start + timedelta(minutes=n)}
    for n in range(250)
)


def sql(query):
    with pipeline.sql_client() as client:
        return client.execute_sql(query)


def same_orders(table):
    want = [(order["_id"], order["total"]) for order in db.orders.find().sort("_id")]
    same(sql(f"SELECT _id, total FROM {table} ORDER BY _id"), want)


def load_changes():
    """Returns the number of orders that were loaded."""
    changes = mongodb(uri, collection_names=["orders"], incremental=dlt.sources.incremental("updated"))
    pipeline.run(changes, table_name="merged", write_disposition="merge")
    same_orders("merged")
    return pipeline.last_trace.last_normalize_info.row_counts["merged"]


@step
def all_collections_are_found_and_loaded():
    pipeline.run(mongodb(uri), write_disposition="replace")
    same_orders("orders")
    same(sql("SELECT count(*) FROM orders__items"), [(500,)])
    same(sql("SELECT name, address__city, balance FROM customers"), [("Ada", "London", "1.50")])


@step
def parallel_pages_have_each_document_once():
    # The source skips to pages of 10,000 without a sort, so it relies on a stable order.
    db.readings.insert_many({"n": n} for n in range(10_500))
    pipeline.run(mongodb(uri, collection_names=["readings"], parallel=True))
    same(sql("SELECT count(*), count(DISTINCT n) FROM readings"), [(10_500, 10_500)])


@step
def the_first_incremental_load_has_all_documents():
    same(load_changes(), 250)


kill_node()


@step
def the_next_has_only_the_changes():
    later = start + timedelta(days=1)
    db.orders.update_one({"_id": 7}, {"$set": {"total": 700, "updated": later}})
    db.orders.insert_one({"_id": 250, "total": 250, "updated": later})
    same(load_changes(), 2)


done()
