import warnings

import gridfs
from pymongo import DeleteOne, MongoClient, UpdateOne
from pymongo.client_session import ClientSession
from pymongo.errors import DuplicateKeyError

from steps import db_name, done, kill_node, raises, same, step, uri

client = MongoClient(uri)
db = client[db_name]
items = db.items


def transfer() -> None:
    def move(session: ClientSession) -> None:
        items.update_one({"_id": 1}, {"$inc": {"n": -1}}, session=session)
        items.update_one({"_id": 2}, {"$inc": {"n": 1}}, session=session)

    with client.start_session() as session:
        session.with_transaction(move)


@step
def documents_cursors_indexes_pipelines() -> None:
    items.create_index("code", unique=True)
    items.insert_many({"_id": i, "code": i, "n": 10} for i in range(300))
    same(len(list(items.find(batch_size=50))), 300)
    bulk = items.bulk_write([DeleteOne({"_id": 0}), UpdateOne({"_id": 300}, {"$set": {"n": 10}}, upsert=True)])
    same(bulk.deleted_count + bulk.upserted_count, 2)
    same(next(items.aggregate([{"$group": {"_id": None, "n": {"$sum": "$n"}}}]))["n"], 3000)
    same(items.estimated_document_count(), 300)
    same(db.list_collection_names(), ["items"])
    raises(DuplicateKeyError, lambda: items.insert_one({"code": 1}))


@step
def helpers_that_version_4_has_removed() -> None:
    warnings.simplefilter("ignore", DeprecationWarning)
    old = db.old
    old.ensure_index("a")
    old.save({"_id": old.insert({"a": 1}), "a": 2})
    same(old.update({"a": 2}, {"$inc": {"a": 1}})["n"], 1)
    same(old.find_and_modify({"a": 3}, {"$inc": {"a": 1}}, new=True)["a"], 4)
    same(old.find({"a": 4}).count(), 1)
    same(old.remove({"a": 4})["n"], 1)


@step
def scram_sha_1() -> None:
    with MongoClient(uri, authMechanism="SCRAM-SHA-1") as old:
        same(old[db_name].items.count_documents({}), 300)


@step
def files() -> None:
    store = gridfs.GridFS(db)
    same(len(store.get(store.put(bytes(600_000))).read()), 600_000)


@step
def transactions_and_a_change_stream_across_a_failover() -> None:
    with items.watch() as stream:
        transfer()
        same(next(stream)["documentKey"]["_id"], 1)
        kill_node()
        transfer()
        same([next(stream)["documentKey"]["_id"] for _ in range(3)], [2, 1, 2])
    same(items.find_one({"_id": 2})["n"], 12)


done()
