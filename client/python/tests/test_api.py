"""What the conformance scenarios leave out, against one node."""

import enum
import json
import re
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal

import pydantic
import pytest
from conftest import examples

from impossibledb import Delete, Insert, Int64, NewEvent, ObjectId, Put, RequestId, Update, errors


def fill(docs, count):
    docs.bulk_write(Put(f"{n:05}", {"n": n}) for n in range(count))


def test_guide(node):
    exec(examples("docs/sdk-python.md", node.url), {"__name__": "__main__"})


def test_readme(node, capsys):
    program = examples("client/python/README.md", node.url).replace('"users"', '"readme"')
    exec(program, {})
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", program)


class Color(enum.Enum):
    RED = "red"


@dataclass
class Part:
    color: Color
    made: date


@dataclass
class Machine:
    parts: list[Part]
    spare: Part | None
    sizes: dict[str, tuple[int, Color]]
    tags: set[str] = field(default_factory=set)
    _id: str | None = None
    _version: int = 0


def test_dataclasses(db, name):
    machines, part = db.collection(name, Machine), Part(Color.RED, date(2026, 1, 2))
    machine = Machine([part], part, {"a": (1, Color.RED)}, {"new"})
    machine._id, machine._version = machines.insert(machine).id, 1
    assert machines.get(machine._id).data == machine
    machines.put(machine._id, machine, if_version=1)
    machines.update(machine._id, {"$set": {"unknown": 1}})
    assert machines.find_one().data._version == 3


def test_pydantic_models(db, name):
    class Site(pydantic.BaseModel, extra="forbid"):
        id: int = pydantic.Field(alias="_id")
        url: pydantic.HttpUrl
        price: Decimal
        since: date
        owner: ObjectId
        key: pydantic.SecretStr

    sites = db.collection(name, Site)
    site = Site(_id=7, url="https://example.org/", price="1.10", since="2026-01-02", owner="ab" * 12, key="k")
    assert sites.insert(site).id == 7
    assert (
        sites.get(7).data
        == site
        == Site.model_validate_json(site.model_dump_json(by_alias=True).replace("*" * 10, "k"))
    )
    assert sites.count({"owner": ObjectId("ab" * 12), "price": Decimal("1.1")}) == 1
    with sites.live() as query, db.collection(name).live() as untyped:
        next(query), next(untyped)
        db.collection(name).update(7, {"$set": {"price": "none"}})
        with pytest.raises(pydantic.ValidationError):
            next(query)
        assert next(untyped).documents[0]["price"] == "none"


def test_system_fields(node, docs):
    docs.put("a", {"_id": "a", "_version": 9, "$_version": "own", "n": 1})
    found = docs.get("a")
    assert (found.version, found.data) == (1, {"$_version": "own", "n": 1})
    assert json.loads(node.cli("get", docs.name, "a"))["$_version"] == "own"
    assert docs.find_one(projection={"n": 0}).data == {"$_version": "own"}
    for document in [{"_id": "b"}, {"_version": "text"}, [1]]:
        with pytest.raises(errors.InvalidRequestError):
            docs.put("a", document)


def test_ids_keep_their_type(docs):
    for id in [1.0, Int64(2), Decimal("3.10"), b"\x00", {"a": 4.0}]:
        docs.put(id, {"n": 1})
        found = docs.get(id)
        assert (repr(found.id), type(found.id), found.data) == (repr(id), type(id), {"n": 1})
    assert docs.get(1) is not None


def test_get_waits_for_the_near_future(docs):
    docs.put("a", {})
    docs.get("a")
    soon = datetime.now(timezone.utc) + timedelta(milliseconds=300)
    docs.get("a", at=soon)
    assert datetime.now(timezone.utc) >= soon - timedelta(milliseconds=5)


def test_cursors_read_one_snapshot(docs):
    fill(docs, 2500)
    cursor = docs.find(skip=3, limit=250, batch_size=100)
    first = next(cursor)
    docs.delete("00200")
    assert [first["n"], *(found["n"] for found in cursor)] == list(range(3, 253))
    assert docs.count(at=cursor.timestamp) == 2500
    assert [found["n"] for found in docs.find({"n": {"$lt": 9}}, sort={"n": -1}, batch_size=2)] == list(range(9))[::-1]
    assert len(docs.find().to_list()) == 2499
    assert docs.distinct("n", {"n": {"$lt": 2}}) == [0, 1]
    assert sum(found is None for found in docs.get_many(f"{n:05}" for n in range(2500))) == 1


def test_options_are_honored_or_rejected(db, docs):
    with pytest.raises(TypeError):
        docs.find(colation={})
    for options in [{"level": "stale"}, {"limit": 0}, {"at": datetime(2026, 1, 1)}, {"not_before": "x"}]:
        with pytest.raises(errors.InvalidRequestError):
            docs.find(**options)
    with pytest.raises(errors.InvalidRequestError):
        docs.put("a", {}, if_version=0)
    with pytest.raises(errors.InvalidRequestError), db.transaction() as tx:
        tx.collection(docs.name).count(level="snapshot")


def test_a_missing_collection_is_empty(db, docs):
    assert (docs.get("a"), docs.find_one(), docs.count(), docs.distinct("n")) == (None, None, 0, [])
    assert docs.history("a").to_list() == docs.aggregate([]).to_list() == []
    assert docs.delete_many({}).modified == 0
    with db.transaction() as tx:
        assert (tx.collection(docs.name).get("a"), tx.collection(docs.name).count()) == (None, 0)


def test_stale_reads_include_a_commit_token(docs):
    for n in range(20):
        token = str(docs.put("a", {"n": n}).timestamp)
        assert docs.find_one(max_staleness=60, not_before=token)["n"] == n
        assert docs.count({"n": n}, max_staleness=60, not_before=token) == 1


def test_large_documents(docs):
    body = {"data": bytes(8 << 20)}
    docs.bulk_write(Put(id, body) for id in "abc")
    assert [found.data == body for found in docs.get_many("abc")] == [True] * 3
    with pytest.raises(errors.LimitError):
        docs.put("d", {"data": bytes(21 << 20)})


def test_pandas_and_arrow(docs):
    oid, when = ObjectId(), datetime(2026, 1, 2, tzinfo=timezone.utc)
    docs.bulk_write([Put("a", {"at": when}), Put("b", {"big": 2**53 + 1, "ref": oid})])
    frame = docs.find().to_pandas()
    assert (list(frame["_id"]), frame["at"][0], int(frame["big"][1])) == (["a", "b"], when, 2**53 + 1)
    columns = {"_id": ["a", "b"], "at": [when, None], "big": [None, 2**53 + 1], "ref": [None, str(oid)]}
    assert docs.find().to_arrow().to_pydict() == columns
    assert docs.aggregate([{"$count": "n"}]).to_arrow().to_pylist() == [{"n": 2}]


def test_ordered_bulk_stops(docs):
    with pytest.raises(errors.BulkWriteError) as caught:
        docs.bulk_write([Put("a", {}), Update("a", {"$set": {"n": 1}}), Insert({}, id="a"), Delete("a")], ordered=True)
    first, second, *failures = caught.value.results
    assert (first.version, second.version, [failure.code for failure in failures]) == (1, 2, [301, 305])


def test_a_request_id_applies_once(docs):
    insert, update = RequestId(), RequestId()
    for _ in range(2):
        docs.insert({"n": 0}, request_id=insert)
        docs.update_many({}, {"$inc": {"n": 1}}, request_id=update)
    assert [found["n"] for found in docs.find()] == [1]


def test_other_writes(db, docs):
    fill(docs, 3)
    assert docs.update("00000", {"$inc": {"n": 5}}, return_document=True).document["n"] == 5
    assert docs.find_one_and_update({}, {"$inc": {"n": 1}}, sort={"n": -1}, return_new=True)["n"] == 6
    assert docs.find_one_and_delete({"n": 6}).id == "00000"
    docs.restore("00000", 1)
    assert docs.update_many({"_id": 9}, {"$set": {"n": 9}}, upsert=True).upserted_id == 9
    docs.aggregate([{"$out": docs.name + "copy"}]).to_list()
    assert db.collection(docs.name + "copy").distinct("n") == [0, 1, 2, 9]


def test_writes_follow_the_name(node, db, docs):
    docs.put("a/1", {})
    node.cli("collection", "rename", docs.name, docs.name + "old")
    node.cli("collection", "create", docs.name, "--separator", "/")
    assert docs.put("a/1", {}).created
    db.rename_collection(docs.name, docs.name + "new")
    db.drop_collection(docs.name + "old")
    assert [name for name in db.list_collections() if re.fullmatch(docs.name + r"\D*", name)] == [docs.name + "new"]
    with pytest.raises(errors.CollectionNotFoundError):
        docs.delete("a/1")


def test_constraints(node, db, docs):
    db.create_collection(docs.name, unique=["email"])
    docs.bulk_write([Put("a", {"email": "a", "n": 1}), Put("b", {"email": "b", "n": 1})])
    with pytest.raises(errors.DuplicateValueError):
        docs.put("c", {"email": "a"})
    with pytest.raises(errors.DuplicateValueError):
        docs.create_index({"n": 1}, unique=True)
    docs.create_index({"seen": 1}, name="ttl", expire_after=60)
    assert [index.expire_after for index in docs.list_indexes() if index.ready] == [60]
    node.cli("schema", "set", docs.name, "-", input='{"properties": {"n": {"type": "integer"}}}')
    with pytest.raises(errors.WriteRejectedError) as caught:
        docs.put("c", {"n": "x"})
    assert [violation.path for violation in caught.value.violations] == ["n"]


def test_a_failed_write_fails_the_commit(db, docs):
    def swallow(tx):
        tx.collection(docs.name).put("a", {})
        with pytest.raises(errors.InvalidRequestError):
            tx.collection(docs.name).update("a", {"$nothing": {"n": 1}})

    with pytest.raises(errors.InvalidRequestError):
        db.transact(swallow)
    assert docs.get("a") is None


def test_feed_resumes_from_a_token(docs):
    first = docs.put("a", {"n": 0})
    docs.put("a", {"n": 1})
    docs.delete("a")
    with docs.watch(since=first.timestamp, include_before=True) as feed:
        change = next(feed)
        assert (change.type, change.before["n"], change.document["n"]) == ("update", 0, 1)
        token = feed.resume_token
    with docs.watch(resume_after=token) as feed:
        assert feed.try_next(30).type == "delete"
        assert feed.try_next(0.01) is None
        docs.put("b", {})
        assert next(feed).type == "insert"
    assert list(feed) == []


def test_live_queries_advance_together(db, docs):
    fill(docs, 2)
    with docs.live({"n": 0}) as zeros, docs.live_groups({"_id": None, "sum": {"$sum": "$n"}}) as sums:
        assert (len(next(zeros).documents), next(sums).documents[0].data) == (1, {"sum": 1})
        with db.transaction() as tx:
            tx.collection(docs.name).update_many({}, {"$inc": {"n": 1}})
        left, right = next(zeros), next(sums)
        assert (left.documents, right.documents[0]["sum"]) == ([], 3)
        assert min(left.timestamp, right.timestamp) >= tx.timestamp > 0
    with pytest.raises(errors.InvalidRequestError):
        docs.live({"n": {"$nothing": 1}})


def test_streams(db, name):
    streams = db.streams(name)
    streams.create()
    streams.append("a", [NewEvent("counted", {"n": n}) for n in range(600)])
    with pytest.raises(errors.VersionConflictError) as caught:
        streams.append("a", [NewEvent("late")], expected_version=0)
    assert caught.value.version == 600
    events = streams.read("a", reverse=True).to_list()
    assert [event.data["n"] for event in events] == list(range(600))[::-1]
    following = streams.read_all(after=events[0].position, follow=True)
    streams.append("b", [NewEvent("opened", metadata={"by": "ada"})])
    assert next(following).metadata == {"by": "ada"}
