"""Spark's side of scripts/compare/orders/spark.py.

It prints the JVM's process ID. Then it reads a collection for each line of input, which has the connector's
options as JSON, and prints the numbers of partitions and documents, and a checksum of all fields.
"""

import json
import sys

import session

spark = session.start([])
print(spark.sparkContext._gateway.proc.pid, flush=True)
for line in sys.stdin:
    frame = spark.read.format("mongodb").options(**json.loads(line)).load()
    rows = frame.selectExpr("spark_partition_id() AS part", "xxhash64(*) AS hash")
    print(json.dumps(rows.selectExpr("max(part) + 1", "count(*)", "bit_xor(hash)").collect()[0]), flush=True)
spark.stop()
