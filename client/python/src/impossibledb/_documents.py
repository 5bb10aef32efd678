"""Documents, and their conversion from and to dictionaries, dataclasses and pydantic models."""

from __future__ import annotations

import dataclasses
import enum
import functools
import types
import typing
from collections.abc import Iterator, Mapping
from datetime import date, datetime
from typing import Any, Generic, TypeVar

from . import _messages_gen as wire
from ._ids import Key, decode_id, encode_id, new_id
from ._messages_gen import Code
from ._types import Timestamp
from ._values import Raw, fields_of, pack
from .errors import InvalidRequestError

T = TypeVar("T")

Fields = Mapping[str, Any]

_SYSTEM = {"_version": int, "_createdAt": datetime, "_updatedAt": datetime}
# A document's own field with the name of a system field is shown and written with a $.
_SHOWN = {name: "$" + name for name in _SYSTEM}
_STORED = {shown: name for name, shown in _SHOWN.items()}
_SPECIAL = frozenset({"_id", *_SHOWN, *_STORED})


@dataclasses.dataclass(frozen=True)
class Document(Mapping[str, Any], Generic[T]):
    """One version of a document, and a mapping of its fields. `data` has them as a dictionary or as the model."""

    _stored_as_dataclass = True  # inside another document, it keeps its ID and version

    id: Any
    version: int
    created_at: Timestamp
    updated_at: Timestamp
    data: T

    def __getitem__(self, name: str) -> Any:
        data: Any = self.data
        try:
            return data[name] if hasattr(data, "__getitem__") else self._mapping()[name]
        except KeyError:
            return _system_fields(self.id, self.version, self.created_at, self.updated_at)[name]

    def __contains__(self, name: object) -> bool:
        return name in self._mapping()

    def __eq__(self, other: object) -> bool:
        """Two documents also compare their IDs, versions and times."""
        if isinstance(other, Document):
            return vars(self) == vars(other)
        return super().__eq__(other)

    def __iter__(self) -> Iterator[str]:
        return iter(self._mapping())

    def __len__(self) -> int:
        return len(self._mapping())

    def __bool__(self) -> bool:
        """An empty document exists, unlike the None of a missing one."""
        return True

    def _mapping(self) -> Fields:
        return fields_of(self.data) or {}


@dataclasses.dataclass(frozen=True)
class WriteResult(Generic[T]):
    """The result of a write by ID."""

    id: Any
    version: int
    #: The commit timestamp, for `at` and `not_before`.
    timestamp: Timestamp
    #: The document did not exist before.
    created: bool
    #: The document as written, with `return_document`.
    document: Document[T] | None


def _system_fields(id: object, version: int, created: Timestamp, updated: Timestamp) -> dict[str, Any]:
    return {"_id": id, "_version": version, "_createdAt": created.to_datetime(), "_updatedAt": updated.to_datetime()}


def load_document(found: wire.Document, model: Any, projected: bool = False) -> Document[Any]:
    """Converts a document of a response. The data of a deleted version is None."""
    body = found.body
    id = body["_id"] if body and "_id" in body else decode_id(found.id)
    created, updated = Timestamp(found.created_at), Timestamp(found.updated_at)
    if found.deleted:
        body = None
    elif not _SPECIAL.isdisjoint(body):
        hidden = {"_id", *_SYSTEM} if projected else {"_id"}
        body = {_SHOWN.get(name, name): value for name, value in body.items() if name not in hidden}
    if body is not None and model is not dict:
        system = _system_fields(id, found.version, created, updated)
        body = _load(model, body | {name: system[name] for name in _declared(model) & system.keys()})
    return Document(id, found.version, created, updated, body)


def dump_document(id: object, document: object) -> tuple[Key, Raw]:
    """Returns the key and the body to store. Without an ID it takes the document's `_id`, or a new one."""
    fields = fields_of(document.data if isinstance(document, Document) else document)
    if fields is None:
        problem = f"a document is a mapping, a dataclass or a pydantic model, not {type(document).__name__}"
        raise InvalidRequestError(problem, Code.BAD_DOCUMENT)
    own = fields.get("_id")
    if id is None:
        id = new_id() if own is None else own
    key = encode_id(id)
    if own is not None and encode_id(own) != key:
        raise InvalidRequestError(f"the document's _id is {own!r}, not {id!r} (leave it out)", Code.BAD_ID)
    if not _SPECIAL.isdisjoint(fields):
        fields = _without_system_fields(fields)
    if isinstance(key, bytes) and pack(decode_id(key)) != pack(id):
        fields = {"_id": id, **fields}  # the key of 1.0 is that of 1, so the body keeps the type
    return key, Raw(pack(fields))


def _without_system_fields(fields: Fields) -> Fields:
    for name, expected in _SYSTEM.items():
        if not isinstance(fields.get(name), expected | None):
            problem = f"field {name}: the database keeps this name (write the document's own field as ${name})"
            raise InvalidRequestError(problem, Code.BAD_DOCUMENT)
    return {_STORED.get(name, name): value for name, value in fields.items() if name != "_id" and name not in _SYSTEM}


def check_model(model: type[Any]) -> None:
    is_dict = model is dict or typing.is_typeddict(model)
    if not is_dict and not dataclasses.is_dataclass(model) and not hasattr(model, "model_validate"):
        raise TypeError(f"a model is a TypedDict, a dataclass or a pydantic model, not {model!r}")


@functools.lru_cache(maxsize=1024)
def _declared(model: Any) -> frozenset[str]:
    if typing.is_typeddict(model):
        return frozenset(model.__annotations__)
    if not hasattr(model, "model_fields"):
        return frozenset(_annotations(model))
    return frozenset(field.alias or name for name, field in model.model_fields.items())


@functools.lru_cache(maxsize=1024)
def _annotations(model: Any) -> dict[str, Any]:
    hints = typing.get_type_hints(model)
    return {field.name: hints[field.name] for field in dataclasses.fields(model) if field.init}


def _load(annotation: Any, value: Any) -> Any:
    """Rebuilds the types that storing has reduced. A dataclass is not validated, and ignores unknown fields."""
    origin, arguments = typing.get_origin(annotation) or annotation, typing.get_args(annotation)
    if value is None:
        return None
    if origin in (typing.Union, types.UnionType):
        options = [option for option in arguments if option is not type(None)]
        return _load(options[0], value) if len(options) == 1 else value
    if hasattr(origin, "model_validate"):
        return origin.model_validate(value)
    if isinstance(value, dict):
        if isinstance(origin, type) and dataclasses.is_dataclass(origin):
            known = _annotations(origin)
            return origin(**{name: _load(known[name], item) for name, item in value.items() if name in known})
        return {name: _load(arguments[1], item) for name, item in value.items()} if len(arguments) == 2 else value
    if isinstance(value, list):
        if origin is tuple and len(arguments) == len(value) and ... not in arguments:
            return tuple(map(_load, arguments, value))
        items = [_load(arguments[0], item) for item in value] if arguments else value
        return origin(items) if origin in (tuple, set, frozenset) else items
    if isinstance(origin, enum.EnumMeta):
        return origin(value)
    return value.date() if origin is date and isinstance(value, datetime) else value
