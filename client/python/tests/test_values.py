import json
from decimal import Decimal
from typing import TypedDict

import bson
import pytest

from impossibledb import Int64, Opaque, errors


def test_a_document_is_a_mapping(docs):
    docs.put("ada", {"name": "Ada"})
    docs.put("empty", {})
    ada = docs.get("ada")
    assert "name" in ada and "age" not in ada
    assert (len(ada), ada.get("age", 1), {**ada}) == (1, 1, {"name": "Ada"})
    assert ada == {"name": "Ada"} == ada and ada == docs.get("ada") and ada != {"name": "Bob"}
    assert (ada["_id"], ada.get("_updatedAt")) == ("ada", ada.updated_at.to_datetime())
    assert "_id" not in ada
    docs.put("twin", ada)
    assert docs.get("twin") != ada
    assert docs.get("empty")
    docs.put("log", {"before": ada})
    assert docs.get("log")["before"]["data"] == {"name": "Ada"}


def test_a_filter_takes_the_times_of_a_document(docs):
    docs.put("ada", {})
    ada = docs.get("ada")
    filter = {"$and": [{"_createdAt": {"$gte": ada.created_at}}, {"_updatedAt": ada.updated_at}]}
    assert docs.count(filter) == 1
    assert len(docs.aggregate([{"$match": filter}]).to_list()) == 1


def test_values_of_pymongo_keep_their_type_or_are_rejected(docs):
    docs.put("a", {"n": bson.Int64(5), "b": bson.Binary(b"x", 128)})
    assert isinstance(docs.get("a")["n"], Int64)
    assert docs.get("a")["b"] == Opaque(3, b"\x80x")
    for value in bson.ObjectId(), bson.Decimal128("1"), object():
        with pytest.raises(errors.InvalidRequestError):
            docs.put("a", {"value": value})


def test_a_typed_dict_is_a_model(db, name):
    class Item(TypedDict):
        _id: str
        n: int

    db.collection(name, Item).insert({"_id": "a", "n": 1})
    assert db.collection(name, Item).get("a").data == {"_id": "a", "n": 1}


def test_generated_types(node, db, name):
    schema = {"required": ["price"], "properties": {"price": {"bsonType": "decimal"}}}
    module = {}
    flags = "--sdk", "--language=python", "--name=Item", "--file=-"
    exec(node.cli("schema", "types", *flags, input=json.dumps(schema)), module)
    items = db.collection(name, module["Item"])
    items.put("a", {"price": Decimal("19.90")})
    assert isinstance(items.get("a")["price"], module["Item"].__annotations__["price"])


def test_an_index_takes_one_path(docs):
    docs.create_index("a")
    assert [index.keys for index in docs.list_indexes()] == [{"a": 1}]
    with pytest.raises(errors.InvalidRequestError):
        docs.create_index(["a", "b"])
