"""What an application does with a database, by MongoDB's driver for Python."""

import os
import sys
import threading
from typing import Any

from pymongo import MongoClient
from pymongo.client_session import ClientSession

Document = dict[str, Any]


def main() -> None:
    client: MongoClient[Document] = MongoClient(os.environ["URI"], serverSelectionTimeoutMS=5000)
    client.drop_database("python")
    db = client["python"]

    # Documents.
    people = db["people"]
    people.insert_many([{"_id": i, "city": "Paris" if i % 3 else "Rome", "age": i} for i in range(30)])
    assert people.find_one({"_id": 7}) == {"_id": 7, "city": "Paris", "age": 7}
    assert people.update_one({"_id": 7}, {"$set": {"age": 70}}).modified_count == 1
    assert people.update_many({"city": "Rome"}, {"$inc": {"age": 100}}).modified_count == 10
    assert people.delete_one({"_id": 8}).deleted_count == 1
    assert people.count_documents({}) == 29

    # An index and an aggregation.
    people.create_index([("city", 1), ("age", -1)])
    assert [d["_id"] for d in people.find({"city": "Paris"}).sort("age", -1).limit(2)] == [7, 29]
    groups = people.aggregate([{"$group": {"_id": "$city", "n": {"$sum": 1}}}, {"$sort": {"_id": 1}}])
    assert list(groups) == [{"_id": "Paris", "n": 19}, {"_id": "Rome", "n": 10}]

    # A transaction over all shard groups. In its middle a node is killed that leads some of them.
    accounts = db["accounts"]
    accounts.insert_many([{"_id": i, "n": 100} for i in range(32)])
    killed = False

    def move(session: ClientSession) -> None:
        nonlocal killed
        for i in range(32):
            accounts.update_one({"_id": i}, {"$inc": {"n": -i}}, session=session)
            if i == 16 and not killed:
                killed = True
                print("kill", flush=True)
                sys.stdin.readline()

    with client.start_session() as session:
        session.with_transaction(move)
    assert [d["n"] for d in accounts.find().sort("_id", 1)] == [100 - i for i in range(32)]

    # 100 clients side by side.
    counters = db["counters"]
    counters.insert_one({"_id": "all", "n": 0})

    def count(i: int) -> None:
        with MongoClient[Document](os.environ["URI"], serverSelectionTimeoutMS=20000) as own:
            c = own["python"]["counters"]
            c.insert_one({"_id": i})
            c.update_one({"_id": "all"}, {"$inc": {"n": 1}})

    threads = [threading.Thread(target=count, args=(i,)) for i in range(100)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    assert counters.find_one({"_id": "all"}) == {"_id": "all", "n": 100}
    assert counters.count_documents({}) == 101
    print("done", flush=True)


main()
