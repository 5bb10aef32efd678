"""Field encryption, and the data keys of a key vault (docs/field-encryption.md)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import inspect
import os
import re
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Literal

from . import _messages_gen as wire
from ._cipher import KEY_SIZE, DataKey, key_id_of
from ._cluster import Handle
from ._collection import AsyncCollection
from ._cursor import AsyncCursor
from ._documents import Document, Fields
from ._messages_gen import Code
from ._types import EXT_BINARY, Int64, Opaque
from ._values import pack, unpack
from .errors import AlreadyExistsError, CollectionNotFoundError, Error, NotFoundError, _from_code

#: The mode of each field to encrypt, by dotted path. A path through an array applies to all elements.
EncryptedFields = Mapping[str, Literal["deterministic", "randomized"]]

_SUBTYPE = b"\xec"
_VAULT_POLICY = wire.PolicyChange("keyVault", pack({}))
_MAX_CACHED_KEYS = 10_000
# A path with an empty name, an array position or an operator would encrypt nothing.
_BAD_PATH = re.compile(r"(^|\.)([0-9]*|\$[^.]*)(\.|$)")


@dataclasses.dataclass(frozen=True)
class MasterKey:
    """Wraps and unwraps data keys, usually by calling a KMS. The functions can block, or be asynchronous."""

    #: It is stored with each data key, and selects the master key that unwraps it.
    id: str
    wrap: Callable[[bytes], bytes | Awaitable[bytes]]
    unwrap: Callable[[bytes], bytes | Awaitable[bytes]]

    @classmethod
    def local(cls, secret: bytes) -> MasterKey:
        """Returns the master key of 32 random bytes."""
        if not isinstance(secret, bytes) or len(secret) != KEY_SIZE:
            raise _from_code(Code.BAD_MASTER_KEY, f"a master key must have {KEY_SIZE} bytes")
        key = DataKey("", secret)
        return cls(f"local:{key.id}", key.seal_randomized, key.open)


class AsyncFieldEncryption:
    """Encrypts and decrypts values with the data keys of one key vault. A ciphertext is an `Opaque`."""

    def __init__(
        self, handle: Handle, vault: str, master_keys: Sequence[MasterKey], cache_ttl: float, timeout: float
    ) -> None:
        if not master_keys:
            raise _from_code(Code.BAD_MASTER_KEY, "at least one master key is needed")
        self._handle = handle
        self._timeout = timeout
        self._vault: AsyncCollection[dict[str, Any]] = AsyncCollection(handle, vault, dict, timeout)
        self._master_keys = list(master_keys)
        self._cache_ttl = cache_ttl
        # An entry has an expiry and the task that loads its key, so callers share a load and `delete_key` discards it.
        self._cache: dict[tuple[str, str, bool], tuple[float, asyncio.Task[DataKey]]] = {}

    async def encrypt(self, key_name: str, value: object) -> Opaque:
        """Returns a randomized ciphertext. It creates the data key if necessary."""
        return _seal(await self._key("_id", key_name, create=True), value)

    async def encrypt_deterministic(self, key_name: str, field: str, value: object) -> Opaque:
        """Returns the ciphertext of a value in the field with this path. It creates the data key if necessary."""
        return _seal(await self._key("_id", key_name, create=True), value, field)

    async def filter_value(self, key_name: str, field: str, value: object) -> Opaque:
        """Like `encrypt_deterministic`, for an equality filter. It never creates a key."""
        return _seal(await self._key("_id", key_name), value, field)

    async def encrypt_document(self, key_name: str, fields: EncryptedFields, document: object) -> dict[str, Any]:
        """Returns a mapping or model as a dictionary, with those of the fields encrypted that it has."""
        for path, mode in fields.items():
            if _BAD_PATH.search(path) or mode not in ("deterministic", "randomized"):
                raise _from_code(Code.BAD_REQUEST, f"field {path!r}: want a path without array positions, and a mode")
        plain = unpack(pack(document.data if isinstance(document, Document) else document))
        if not isinstance(plain, dict):
            raise _from_code(Code.BAD_DOCUMENT, "a document is a mapping, a dataclass or a pydantic model")
        key = await self._key("_id", key_name, create=True)
        return {name: _seal_fields(key, fields, value, name) for name, value in plain.items()}

    async def decrypt(self, ciphertext: object) -> Any:
        if not _is_ciphertext(ciphertext):
            raise _from_code(Code.BAD_CIPHERTEXT, "the value is not encrypted")
        return await self._open(ciphertext)

    async def decrypt_document(self, document: Document[dict[str, Any]] | Fields) -> dict[str, Any]:
        """Returns the fields of a document, with all ciphertexts decrypted."""
        fields = document.data if isinstance(document, Document) else document
        return {name: await self._open(value) for name, value in fields.items()}

    async def create_vault(self) -> None:
        """Creates the key vault and its index, unless they exist. It needs the manage permission."""
        request = wire.AlterRequest(self._vault.name, wire.ALTER_CREATE, policy=_VAULT_POLICY)
        await self._handle.alter(request, self._timeout)
        await self._vault.create_index({"keyId": 1}, wait=False)

    async def create_key(self, name: str) -> None:
        """Creates a data key, unless one has the name. Encryption does this at a name's first use."""
        if not isinstance(name, str):
            raise _from_code(Code.BAD_ID, "the name of a data key must be a string")
        if await self._vault.get(name):
            return
        # An ordinary collection would keep the key in its history and in backups.
        if not await self._is_vault():
            raise _from_code(Code.BAD_COLLECTION, f"{self._vault.name} is not a key vault (call create_vault)")
        with contextlib.suppress(AlreadyExistsError):  # another client was first
            await self._vault.insert(await self._wrap(name, os.urandom(KEY_SIZE)), id=name)

    def list_keys(self) -> AsyncCursor[Document[dict[str, Any]]]:
        """Returns the documents of the data keys. Their IDs are the names."""
        return self._vault.find()

    async def delete_key(self, name: str) -> None:
        """Makes all values of a data key unreadable: here at once, and for other clients when their caches expire."""
        try:
            await self._vault.delete(name)
        except NotFoundError:
            raise self._missing(name) from None
        finally:
            self._cache.clear()

    async def rewrap_keys(self) -> int:
        """Wraps all data keys with the first master key, and returns how many it has changed. It can be repeated."""
        changed = 0
        async for old in self._vault.find({"masterKey": {"$ne": self._master_keys[0].id}}):
            new = await self._wrap(old.id, await self._unwrap(old.id, old.data))
            # The filter skips a key that was deleted or replaced meanwhile.
            changed += (await self._vault.update_many({"_id": old.id, "keyId": new["keyId"]}, {"$set": new})).modified
        return changed

    async def _open(self, value: Any) -> Any:
        if isinstance(value, dict):
            return await self.decrypt_document(value)
        if isinstance(value, list):
            return [await self._open(item) for item in value]
        if not _is_ciphertext(value):
            return value
        key = await self._key("keyId", key_id_of(value.data[1:]))
        return unpack(key.open(value.data[1:]))

    async def _key(self, by: str, value: str, create: bool = False) -> DataKey:
        label = by, value, create
        expires, task = self._cache.pop(label, (0, None))
        if not task or time.monotonic() >= expires or task.done() and (task.cancelled() or task.exception()):
            expires, task = time.monotonic() + self._cache_ttl, asyncio.create_task(self._load(by, value, create))
        if len(self._cache) >= _MAX_CACHED_KEYS:
            del self._cache[next(iter(self._cache))]
        self._cache[label] = expires, task
        return await asyncio.shield(task)

    async def _load(self, by: str, value: str, create: bool) -> DataKey:
        if create:
            await self.create_key(value)
        found = await self._vault.find_one({by: value})
        if found is None:
            raise self._missing(value)
        return DataKey(found.id, await self._unwrap(found.id, found.data))

    async def _is_vault(self) -> bool:
        request = wire.DescribeRequest(self._vault.name, policies=True)
        try:
            [reply] = await self._handle.read(wire.KIND_DESCRIBE, request, self._timeout)
        except CollectionNotFoundError:
            return False
        return any(policy.kind == _VAULT_POLICY.kind for policy in reply.descriptors[0].policies)

    def _missing(self, label: str) -> Error:
        problem = f"{self._vault.name} has no data key {label} (it may have been deleted)"
        return _from_code(Code.DATA_KEY_NOT_FOUND, problem)

    async def _wrap(self, name: str, material: bytes) -> dict[str, Any]:
        master = self._master_keys[0]
        wrapped = await _call(master.wrap, material, f"the master key {master.id} cannot wrap the data key {name}")
        fields = {"keyId": DataKey(name, material).id, "masterKey": master.id, "wrappedKey": wrapped}
        await self._unwrap(name, fields)  # storing a key that cannot be unwrapped would lose its data
        return fields

    async def _unwrap(self, name: str, fields: Fields) -> bytes:
        problem = f"the master key {fields.get('masterKey')} cannot unwrap the data key {name}"
        master = next((master for master in self._master_keys if master.id == fields.get("masterKey")), None)
        if master is None:
            raise _from_code(Code.BAD_MASTER_KEY, f"{problem}: it is not configured")
        material = await _call(master.unwrap, fields.get("wrappedKey", b""), problem)
        if DataKey(name, material).id != fields.get("keyId"):
            raise _from_code(Code.BAD_MASTER_KEY, f"{problem}: the result is another key")
        return material


async def _call(function: Callable[[bytes], bytes | Awaitable[bytes]], data: bytes, problem: str) -> bytes:
    try:
        result = await asyncio.to_thread(function, data)  # a plain function may block
        return await result if inspect.isawaitable(result) else result
    except Exception as error:
        raise _from_code(Code.BAD_MASTER_KEY, f"{problem}: {error!r}") from error


def _is_ciphertext(value: object) -> bool:
    return isinstance(value, Opaque) and value.code == EXT_BINARY and value.data.startswith(_SUBTYPE)


def _seal(key: DataKey, value: object, field: str | None = None) -> Opaque:
    """Encrypts a value, deterministically if there is a field."""
    plaintext = pack(value)
    normalized = _normalize(unpack(plaintext))  # also checks the integers, which no server will see
    sealed = key.seal_randomized(plaintext) if field is None else key.seal_deterministic(field, pack(normalized))
    return Opaque(EXT_BINARY, _SUBTYPE + sealed)


def _seal_fields(key: DataKey, fields: EncryptedFields, value: object, path: str) -> object:
    if path in fields:
        return _seal(key, value, path if fields[path] == "deterministic" else None)
    if isinstance(value, dict):
        return {name: _seal_fields(key, fields, item, f"{path}.{name}") for name, item in value.items()}
    if isinstance(value, list):
        return [_seal_fields(key, fields, item, path) for item in value]
    return value


def _normalize(value: object) -> object:
    """Gives equal values one encoding: whole numbers as the shortest integer, and fields in order of their UTF-8."""
    match value:
        case dict():
            return {name: _normalize(value[name]) for name in sorted(value)}
        case list():
            return [_normalize(item) for item in value]
        case int() if value >= 2**63:
            raise _from_code(Code.BAD_DOCUMENT, "an integer exceeds 64 bits")
        case Int64():
            return int(value)
        case float() if value.is_integer() and -(2**63) <= value < 2**63:
            return int(value)
    return value
