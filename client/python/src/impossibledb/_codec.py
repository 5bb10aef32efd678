"""Encodes and decodes the messages of _messages_gen by their layouts."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any, TypeVar

from . import _messages_gen as wire
from ._values import Raw, pack, unpack

M = TypeVar("M")

Reader = Callable[[Any], Any]

_SCALARS: dict[str, type] = {"bool": bool, "string": str, "bytes": bytes}


def encode(message: object) -> bytes:
    """Encodes a message, whose documents are `Raw` or None."""
    return b"" if isinstance(message, wire.Empty) else pack(message, _to_list)


def decode(message_type: type[M], data: bytes) -> M:
    """Decodes a message with its documents. It raises ValueError if the bytes are malformed."""
    message: M = _LAYOUTS[message_type].read(unpack(data))
    return message


def _to_list(message: object) -> object:
    layout = _LAYOUTS.get(type(message))
    if layout is None:  # a subclass of a scalar, such as a Timestamp
        return Raw(pack(message))
    values = [getattr(message, name) for name in layout.names]
    while len(values) > layout.required and values[-1] == layout.zeros[len(values) - 1]:
        values.pop()
    return values


class _Layout:
    def __init__(self, message_type: type[Any], types: list[str]) -> None:
        self.message_type = message_type
        self.names = [field.name for field in dataclasses.fields(message_type)]
        zero = message_type()
        self.zeros = [getattr(zero, name) for name in self.names]
        self.required = sum(not name.endswith("?") for name in types)
        self.readers = [_reader(name.rstrip("?")) for name in types]

    def read(self, values: object) -> Any:
        if type(values) is not list:
            raise ValueError(f"{self.message_type.__name__} is not an array")
        # Missing fields keep their zero values, and the fields of a newer server are ignored.
        return self.message_type(*[read(value) for read, value in zip(self.readers, values, strict=False)])


def _reader(name: str) -> Reader:
    """Returns the function that checks and converts a decoded field of a type."""
    if name.startswith("[]"):
        read_list, read_item = _checked(list), _reader(name[2:])
        return lambda values: [read_item(value) for value in read_list(values)]
    if name.startswith("*"):
        read_message = _reader(name[1:])
        return lambda value: None if value is None else read_message(value)
    if name[0].isupper():
        message_type = getattr(wire, name)
        return lambda value: _LAYOUTS[message_type].read(value)
    if name == "document":
        return lambda value: value
    if name == "id":
        return _checked(str, bytes)
    return _checked(_SCALARS.get(name, int))  # an int64 stays in zigzag form: the SDK uses no such field


def _checked(*types: type) -> Reader:
    def read(value: object) -> object:
        if not isinstance(value, types):
            raise ValueError(f"a field is {type(value).__name__}, not {types[0].__name__}")
        return value

    return read


_LAYOUTS = {message_type: _Layout(message_type, types.split()) for message_type, types in wire.LAYOUTS.items()}
