"""The workload `posts`: a blog, with the habits of ODMs."""

from datetime import datetime, timedelta
from random import Random

from bson import ObjectId
from pymongo import IndexModel

from .data import Document
from .trial import Kind, Trial, Workload

USERS = 10_000
POSTS = 50_000
CATEGORIES = 40
SETTINGS = 30
REQUESTS = 500
WRITES = 300
MODELS = 20

WORKLOAD = Workload("blog", lambda _: f"{USERS:,} users, {POSTS:,} posts")
step = WORKLOAD.step


def _id(number: int) -> ObjectId:
    return ObjectId(f"{0x65000000 + number:08x}{number:016x}")


def _user(number: int) -> Document:
    return {"_id": _id(number), "email": f"user{number}@example.org", "name": f"User {number}", "logins": 0}


def _post(rng: Random, number: int) -> Document:
    return {
        "_id": _id(number),
        "author": _id(rng.randrange(USERS)),
        "category": f"category-{rng.randrange(CATEGORIES)}",
        "created": datetime(2024, 1, 1) + timedelta(minutes=number),
        "title": f"Post {number}",
        "tags": [f"tag-{rng.randrange(200)}" for _ in range(3)],
        "likes": rng.randrange(1000),
        "body": rng.randbytes(410).hex(),
    }


def _any(t: Trial, count: int) -> list[int]:
    return [t.rng.randrange(count) for _ in range(REQUESTS)]


@step("Load, with three indexes", Kind.LOAD)
def load(t: Trial) -> object:
    users = [_user(i) for i in range(USERS)]
    posts = [_post(t.rng, i) for i in range(POSTS)]
    with t.timed():
        t.db.users.create_index("email", unique=True)
        t.db.posts.create_indexes([IndexModel([("category", 1), ("created", -1)]), IndexModel("author")])
        t.db.settings.insert_many([{"_id": _id(i), "value": i} for i in range(SETTINGS)])
        for collection, documents in (t.db.users, users), (t.db.posts, posts):
            for i in range(0, len(documents), 1000):
                collection.insert_many(documents[i : i + 1000])
    return t.db.posts.estimated_document_count()


@step("`findOne` by `_id`", Kind.SMALL_READ)
def by_id(t: Trial) -> object:
    return t.each(_any(t, POSTS), lambda i: t.db.posts.find_one({"_id": _id(i)}))


@step("`findOne` by a unique key", Kind.SMALL_READ)
def by_unique_key(t: Trial) -> object:
    return t.each(_any(t, USERS), lambda i: t.db.users.find_one({"email": f"user{i}@example.org"}))


@step("`findOne({})`", Kind.SMALL_READ)
def any_one(t: Trial) -> object:
    return t.each(range(REQUESTS), lambda _: t.db.posts.find_one() is not None)


@step("Estimated count", Kind.SMALL_READ)
def estimated_count(t: Trial) -> object:
    return t.each(range(REQUESTS), lambda _: t.db.posts.estimated_document_count())


@step(f"`distinct` of an indexed field with {CATEGORIES} values", Kind.SMALL_READ)
def distinct(t: Trial) -> object:
    return t.each(range(REQUESTS), lambda _: sorted(t.db.posts.distinct("category")))


@step("Newest 20 by `_id`", Kind.SMALL_READ)
def newest(t: Trial) -> object:
    return t.each(range(REQUESTS), lambda _: list(t.db.posts.find().sort("_id", -1).limit(20)))


@step("20 after an `_id`", Kind.SMALL_READ)
def after_id(t: Trial) -> object:
    return t.each(_any(t, POSTS), lambda i: list(t.db.posts.find({"_id": {"$gt": _id(i)}}).sort("_id").limit(20)))


@step(f"All of a collection of {SETTINGS}", Kind.SMALL_READ)
def small_collection(t: Trial) -> object:
    return t.each(range(REQUESTS), lambda _: sorted(d["value"] for d in t.db.settings.find()))


@step("25 by an index, sorted", Kind.SMALL_READ)
def by_index(t: Trial) -> object:
    filters = [{"category": f"category-{i}"} for i in _any(t, CATEGORIES)]
    return t.each(filters, lambda where: list(t.db.posts.find(where).sort("created", -1).limit(25)))


@step("25 by `$in` of IDs", Kind.SMALL_READ)
def by_ids(t: Trial) -> object:
    lists = [[_id(i) for i in t.rng.sample(range(USERS), 25)] for _ in range(REQUESTS)]
    return t.each(lists, lambda ids: sorted(d["email"] for d in t.db.users.find({"_id": {"$in": ids}})))


@step("Read all posts", Kind.READ)
def read_all(t: Trial) -> object:
    with t.timed():
        return sum(post["likes"] for post in t.db.posts.find())


@step("`$group` with 50,000 keys", Kind.READ)
def many_groups(t: Trial) -> object:
    group = {"$group": {"_id": "$title", "likes": {"$sum": "$likes"}}}
    with t.timed():
        return list(t.db.posts.aggregate([group, {"$sort": {"likes": -1, "_id": 1}}, {"$limit": 10}]))


@step("Insert with a unique key", Kind.WRITE)
def insert(t: Trial) -> object:
    users = [_user(USERS + t.number * WRITES + i) for i in range(WRITES)]
    return t.stored("users", t.each(users, lambda user: t.db.users.insert_one(user).inserted_id))


@step("Upsert by `_id`", Kind.WRITE)
def upsert(t: Trial) -> object:
    ids = [f"visit-{t.rng.randrange(2 * WRITES)}" for _ in range(WRITES)]
    t.each(ids, lambda i: t.db.visits.update_one({"_id": i}, {"$inc": {"count": 1}}, upsert=True))
    return t.stored("visits", ids)


@step("`deleteMany` of five documents", Kind.WRITE)
def delete_many(t: Trial) -> object:
    t.db.comments.create_index("post")
    t.db.comments.insert_many([{"post": i // 5, "text": "Thanks"} for i in range(5 * WRITES)])
    return t.each(range(WRITES), lambda i: t.db.comments.delete_many({"post": i}).deleted_count)


@step(f"Start-up: {MODELS} collections with {2 * MODELS} indexes", Kind.OTHER)
def start_up(t: Trial) -> object:
    db = t.cluster.client[f"models{t.number}"]
    with t.timed():
        for i in range(MODELS):
            collection = db.create_collection(f"model{i}")
            collection.create_index("key", unique=True)
            collection.create_index([("owner", 1), ("created", -1)])
    return sorted(db.list_collection_names())


@step("A test's fixture: create, index, insert, drop the database", Kind.OTHER)
def fixture(t: Trial) -> object:
    db = t.cluster.client.fixture

    def run(_: int) -> int:
        db.create_collection("users").create_index("email", unique=True)
        inserted = db.users.insert_many([_user(i) for i in range(10)]).inserted_ids
        t.cluster.client.drop_database(db)
        return len(inserted)

    return t.each(range(20), run)
