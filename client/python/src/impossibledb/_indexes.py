"""Index definitions."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from . import _messages_gen as wire
from ._messages_gen import Code
from ._values import unpack
from .errors import InvalidRequestError

#: Paths in order, each with 1 for ascending, -1 for descending, or "hashed".
IndexKeys = Mapping[str, int | Literal["hashed"]]


@dataclass(frozen=True)
class Index:
    name: str
    keys: IndexKeys
    unique: bool
    sparse: bool
    partial: dict[str, Any] | None
    #: Of a TTL index, in seconds.
    expire_after: int | None
    kind: str
    #: Queries can use it.
    ready: bool


def index_fields(keys: IndexKeys | str) -> list[wire.IndexField]:
    if isinstance(keys, str):
        keys = {keys: 1}
    if not hasattr(keys, "items"):
        raise InvalidRequestError('the keys of an index are a path, or a mapping such as {"a": 1}', Code.BAD_INDEX)
    for path, order in keys.items():
        if order not in (1, -1, "hashed"):
            problem = f'the index key {path} must be 1, -1 or "hashed" (for {order!r}, use the argument kind)'
            raise InvalidRequestError(problem, Code.BAD_INDEX)
    return [wire.IndexField(path, order == -1, order == "hashed") for path, order in keys.items()]


def load_index(info: wire.IndexInfo) -> Index:
    spec = info.spec
    return Index(
        name=spec.name,
        keys={field.path: "hashed" if field.hashed else -1 if field.descending else 1 for field in spec.fields},
        unique=spec.unique,
        sparse=spec.sparse,
        partial=unpack(spec.partial) if spec.partial else None,
        expire_after=spec.expire_after if spec.expires else None,
        kind=spec.kind,
        ready=not info.building and not info.failed,
    )
