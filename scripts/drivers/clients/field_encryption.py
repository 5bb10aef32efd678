"""MongoDB's explicit field encryption, by PyMongo with local keys. Each argument is a database with a vault `keys`."""

import os
import sys
from collections.abc import Callable
from typing import Any

from bson import Binary, CodecOptions
from pymongo import MongoClient
from pymongo.encryption import Algorithm, ClientEncryption
from pymongo.encryption_options import AutoEncryptionOpts
from pymongo.errors import DuplicateKeyError, EncryptionError

Document = dict[str, Any]

DETERMINISTIC = Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Deterministic
RANDOM = Algorithm.AEAD_AES_256_CBC_HMAC_SHA_512_Random
PROVIDERS = {"local": {"key": os.urandom(96)}, "local:new": {"key": os.urandom(96)}}


def fails(error: type[Exception], operation: Callable[[], object]) -> None:
    try:
        operation()
    except error:
        return
    raise AssertionError(f"no {error.__name__}")


def check(client: MongoClient[Document], database: str) -> None:
    def encryption(*providers: str) -> ClientEncryption[Document]:
        """Returns a client with an empty key cache."""
        return ClientEncryption({name: PROVIDERS[name] for name in providers}, vault, client, CodecOptions())

    vault, people = f"{database}.keys", client[database]["people"]
    named = {"keyAltNames": {"$exists": True}}
    client[database]["keys"].create_index("keyAltNames", unique=True, partialFilterExpression=named)
    people.create_index("email", unique=True)

    with encryption("local", "local:new") as fields:
        key = fields.create_data_key("local", key_alt_names=["ada"])
        fails(EncryptionError, lambda: fields.create_data_key("local", key_alt_names=["ada"]))
        email = fields.encrypt("ada@example.org", DETERMINISTIC, key_alt_name="ada")
        notes = fields.encrypt({"born": 1815}, RANDOM, key_id=key)
        native = Binary(b"a ciphertext of idb's own SDKs", 0xEC)
        people.insert_one({"_id": 1, "email": email, "notes": notes, "native": native})
        fails(DuplicateKeyError, lambda: people.insert_one({"email": email}))
        wanted = fields.encrypt("ada@example.org", DETERMINISTIC, key_id=key)
        assert people.find_one({"email": wanted}) == {"_id": 1, "email": email, "notes": notes, "native": native}
        rewrapped = fields.rewrap_many_data_key({}, "local:new").bulk_write_result
        assert rewrapped and rewrapped.modified_count == 1

    automatic = AutoEncryptionOpts({"local:new": PROVIDERS["local:new"]}, vault, bypass_auto_encryption=True)
    with MongoClient[Document](os.environ["URI"], auto_encryption_opts=automatic) as reader:
        found = reader[database]["people"].find_one({}, {"native": 0})
        assert found == {"_id": 1, "email": "ada@example.org", "notes": {"born": 1815}}

    with encryption("local:new") as fields:
        assert fields.delete_key(key).deleted_count == 1
        fails(EncryptionError, lambda: fields.decrypt(notes))


with MongoClient[Document](os.environ["URI"]) as shared:
    for name in sys.argv[1:]:
        check(shared, name)
print("done", flush=True)
