"""MongoDB's Kafka connector: a source copies a collection and its changes to a topic, and a sink applies them."""

import json
import os
import socket
import tempfile
from datetime import datetime
from pathlib import Path
from urllib.request import Request, urlopen

from bson import Decimal128
from pymongo import MongoClient

from jvm import java_options, start_server
from steps import db_name, done, kill_node, step, until, uri


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


directory = Path(tempfile.mkdtemp())
broker, controller, worker = free_address(), free_address(), "http://127.0.0.1:" + os.environ["CHECK_PORT"]
(directory / "broker").write_text(f"""
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://{broker},CONTROLLER://{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@{controller}
log.dirs={directory}/log
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
""")
(directory / "worker").write_text(f"""
bootstrap.servers={broker}
listeners={worker}
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
offset.storage.file.filename={directory}/offsets
plugin.discovery=service_load
""")
java = ["java", *java_options(uri), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
java += ["-cp", "target/classes:target/dependency/*", "check.Servers"]
servers = start_server(*java, f"{directory}/broker", f"{directory}/worker")
db = MongoClient(uri).get_database()


def rest(path, body=None):
    request = Request(worker + path, body and json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urlopen(request, timeout=60) as response:
        return json.load(response)


def ready():
    assert servers.poll() is None, "Kafka has exited"
    try:
        return rest("/health")["status"] == "healthy"
    except OSError:
        return False


def copied():
    for name, connector in rest("/connectors?expand=status").items():
        for task in connector["status"]["tasks"]:
            assert task["state"] != "FAILED", f"{name}: {task['trace']}"
    return list(db.copies.find().sort("_id")) == list(db.orders.find().sort("_id"))


@step
def existing_documents_are_copied():
    db.orders.insert_many({"n": n, "price": Decimal128("1.50"), "at": datetime(2026, 1, 1)} for n in range(50))
    until("Kafka Connect", ready, seconds=120)
    source = {
        "connector.class": "com.mongodb.kafka.connect.MongoSourceConnector",
        "collection": "orders",
        "startup.mode": "copy_existing",
    }
    sink = {
        "connector.class": "com.mongodb.kafka.connect.MongoSinkConnector",
        "collection": "copies",
        "topics": db_name + ".orders",
        "change.data.capture.handler": "com.mongodb.kafka.connect.sink.cdc.mongodb.ChangeStreamHandler",
    }
    for name, config in ("source", source), ("sink", sink):
        rest("/connectors", {"name": name, "config": {"connection.uri": uri, "database": db_name, **config}})
    until("the copies", copied)


def change(n):
    db.orders.insert_one({"n": 100 + n, "tags": ["a"]})
    db.orders.update_one({"n": 100 + n}, {"$push": {"tags": "b"}, "$set": {"address.city": "Oslo"}})
    db.orders.update_many({"n": {"$gte": 45}}, {"$inc": {"seen": 1}, "$unset": {"at": 1}})
    db.orders.replace_one({"n": n}, {"n": n, "replaced": True})
    db.orders.delete_one({"n": 10 + n})
    until("the changes", copied)


@step
def inserts_updates_replacements_and_deletes_follow():
    change(0)


kill_node()


@step
def both_connectors_continue():
    change(1)


servers.kill()
servers.wait()
done()
