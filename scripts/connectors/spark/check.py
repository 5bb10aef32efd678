"""Apache Spark with MongoDB's connector: partitioned reads, SQL, writes and streams."""

import tempfile
import time

from pymongo import MongoClient

import session
from jvm import java_options
from steps import done, kill_node, same, step, until, uri

PARTITIONERS = "com.mongodb.spark.sql.connector.read.partitioner."

db = MongoClient(uri).get_database()
spark = session.start(java_options(uri))
# 3 MB, so that there are several partitions of 1 MB.
orders = [{"customer": n % 3, "total": n, "items": [{"sku": f"s{n}"}], "note": "x" * 2000} for n in range(1500)]
db.orders.insert_many(orders)


def mongodb(io, collection):
    return io.format("mongodb").option("connection.uri", uri).option("collection", collection)


def read_in_partitions(options):
    frame = mongodb(spark.read, "orders").options(**options).load()
    partitions = frame.rdd.getNumPartitions()
    assert partitions >= 3, f"{partitions} partitions"
    rows = [(row["_id"], row.total, row["items"][0].sku) for row in frame.drop("note").collect()]
    same(sorted(rows), sorted((str(o["_id"]), o["total"], o["items"][0]["sku"]) for o in orders))


@step
def the_default_partitioner_reads_each_document_once():
    read_in_partitions({"partitioner.options.chunkSize": 1})


@step
def so_do_those_that_sample_and_paginate():
    for name in "SamplePartitioner", "PaginateBySizePartitioner":
        read_in_partitions({"partitioner": PARTITIONERS + name, "partitioner.options.partition.size": 1})


@step
def the_result_of_sql_replaces_a_collection():
    db.totals.insert_one({"_id": "stale"})
    mongodb(spark.read, "orders").load().createOrReplaceTempView("orders")
    totals = spark.sql("SELECT customer AS _id, sum(total) AS total FROM orders WHERE total < 6 GROUP BY customer")
    mongodb(totals.write, "totals").mode("overwrite").save()
    same(list(db.totals.find().sort("_id")), [{"_id": 0, "total": 3}, {"_id": 1, "total": 5}, {"_id": 2, "total": 7}])


@step
def a_write_updates_and_inserts():
    ranks = spark.sql("SELECT * FROM VALUES (2, 'gold'), (3, 'new') AS ranks(_id, rank)")
    mongodb(ranks.write, "totals").option("operationType", "update").mode("append").save()
    got = list(db.totals.find({"_id": {"$gte": 2}}).sort("_id"))
    same(got, [{"_id": 2, "total": 7, "rank": "gold"}, {"_id": 3, "rank": "new"}])


checkpoint = tempfile.mkdtemp()
start_time = int(time.time())
db.events.insert_many({"_id": n, "total": n} for n in range(10))


def stream_until_copied():
    changes = (
        mongodb(spark.readStream, "events")
        .option("change.stream.publish.full.document.only", True)
        .option("change.stream.startup.mode", "timestamp")
        .option("change.stream.startup.mode.timestamp.start.at.operation.time", start_time)
        .schema("_id INT, total INT")
        .load()
    )
    query = mongodb(changes.writeStream, "copies").option("checkpointLocation", checkpoint).start()

    def copied():
        query.awaitTermination(0.1)  # raises the stream's error
        return list(db.copies.find().sort("_id")) == list(db.events.find().sort("_id"))

    try:
        until("the copies", copied, seconds=90)
    finally:
        query.stop()


@step
def a_stream_copies_changes():
    stream_until_copied()


kill_node()


@step
def the_stream_resumes_from_its_checkpoint():
    db.events.update_one({"_id": 0}, {"$inc": {"total": 100}})
    db.events.insert_one({"_id": 10, "total": 10})
    stream_until_copied()


spark.stop()
done()
