"""The conformance suite tests field encryption together with the other SDKs."""

import dataclasses
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import ROOT, examples

from impossibledb import Code, MasterKey, Opaque, errors
from impossibledb._values import pack, unpack

VECTORS = json.loads((ROOT / "testdata/encryption/vectors.json").read_text())
LOCAL = MasterKey.local(bytes.fromhex(VECTORS["masterKey"]))


@pytest.fixture
def open_fields(db, name):
    db.field_encryption([LOCAL], vault=name).create_vault()
    return lambda master=LOCAL, **options: db.field_encryption([master], vault=name, **options)


def code_of(function, *arguments):
    with pytest.raises(errors.Error) as failure:
        function(*arguments)
    return failure.value.code


def ciphertext_of(vector):
    return Opaque(3, bytes.fromhex("ec" + vector["ciphertext"]))


def test_guide(node):
    exec(examples("docs/field-encryption.md", node.url), {"__name__": "__main__"})


def test_vectors(open_fields, docs):
    fields, key, wrapped = open_fields(), VECTORS["keyName"], bytes.fromhex(VECTORS["wrappedKey"])
    docs.put(key, {"keyId": VECTORS["keyId"], "masterKey": VECTORS["masterKeyId"], "wrappedKey": wrapped})
    for vector in VECTORS["deterministic"]:
        for value in [vector["plaintext"], *vector["equal"]]:
            encrypted = fields.encrypt_deterministic(key, vector["field"], unpack(bytes.fromhex(value)))
            assert encrypted == ciphertext_of(vector), vector["name"]
    for vector in VECTORS["deterministic"] + VECTORS["randomized"]:
        assert pack(fields.decrypt(ciphertext_of(vector))).hex() == vector["plaintext"], vector["name"]
    for vector in VECTORS["invalid"]:
        assert code_of(fields.decrypt, ciphertext_of(vector)) == vector["code"], vector["name"]


def test_clients_that_race_get_one_key(open_fields):
    with ThreadPoolExecutor(8) as pool:
        ciphertexts = set(pool.map(lambda _: open_fields().encrypt_deterministic("ada", "f", 1), range(8)))
    assert len(ciphertexts) == 1
    assert [key.id for key in open_fields().list_keys()] == ["ada"]
    assert open_fields().encrypt("ada", 1) != open_fields().encrypt("ada", 1)


def test_cache(open_fields):
    unwraps, failures = [], []

    async def unwrap(wrapped):
        if failures:
            raise failures.pop()
        unwraps.append(wrapped)
        return wrapped[::-1]

    kms = MasterKey("kms", lambda material: material[::-1], unwrap)
    own, other, uncached = open_fields(kms), open_fields(kms), open_fields(kms, cache_ttl=0)
    ciphertext = own.encrypt("ada", "secret")
    failures.append(OSError("the KMS is down"))
    assert code_of(own.decrypt, ciphertext) == Code.BAD_MASTER_KEY
    unwraps.clear()
    with ThreadPoolExecutor(5) as pool:
        assert set(pool.map(lambda fields: fields.decrypt(ciphertext), [own, own, own, other, uncached])) == {"secret"}
    assert len(unwraps) == 3
    own.delete_key("ada")
    assert other.decrypt(ciphertext) == "secret"
    assert code_of(own.decrypt, ciphertext) == code_of(uncached.decrypt, ciphertext) == Code.DATA_KEY_NOT_FOUND


def test_nested_models_are_encrypted(open_fields):
    phone = dataclasses.make_dataclass("Phone", ["number"])
    person = dataclasses.make_dataclass("Person", ["phones"])([phone("secret")])
    encrypted = open_fields().encrypt_document("ada", {"phones.number": "randomized"}, person)
    assert b"secret" not in pack(encrypted)
    assert open_fields().decrypt_document(encrypted) == {"phones": [{"number": "secret"}]}


def test_bad_input(open_fields, db):
    fields = open_fields()
    db.create_collection("ordinary")
    assert code_of(db.field_encryption([LOCAL], vault="ordinary").create_key, "a") == Code.BAD_COLLECTION
    assert code_of(open_fields(dataclasses.replace(LOCAL, unwrap=bytes)).create_key, "a") == Code.BAD_MASTER_KEY
    assert code_of(fields.filter_value, "a", "f", 1) == Code.DATA_KEY_NOT_FOUND
    assert code_of(MasterKey.local, b"short") == Code.BAD_MASTER_KEY
    assert code_of(fields.encrypt, 17, 1) == Code.BAD_ID
    assert code_of(fields.encrypt, "a", [2**63]) == Code.BAD_DOCUMENT
    assert code_of(fields.encrypt_document, "a", {"phones.0": "randomized"}, {}) == Code.BAD_REQUEST
    assert code_of(fields.encrypt_document, "a", {"notes": "random"}, {}) == Code.BAD_REQUEST
    assert code_of(fields.decrypt, "text") == Code.BAD_CIPHERTEXT
