"""Values in the canonical MessagePack encoding of docs/documents.md."""

from __future__ import annotations

import dataclasses
import enum
import math
import re
import struct
from collections.abc import Callable, Mapping
from datetime import date, datetime, timedelta, timezone
from decimal import Context, Decimal, Inexact, Overflow
from typing import Any
from uuid import UUID

import msgpack

from ._messages_gen import Code
from ._types import (
    EPOCH,
    EXT_BINARY,
    EXT_DATE,
    EXT_DECIMAL,
    EXT_OBJECT_ID,
    Int64,
    NanoDatetime,
    ObjectId,
    Opaque,
    Timestamp,
)
from .errors import InvalidRequestError, LimitError

SUBTYPE_UUID = b"\x04"

_MAX_DEPTH = 107
_DATE = struct.Struct(">Iq")  # nanoseconds, seconds
_DATE_HEADER = b"\xc7\x0c\xff"
_NAN = b"\xcb\x7f\xf8" + bytes(6)
_PLAIN = frozenset({str, int, bool, bytes, type(None)})

# The msgpack package would drop the nanoseconds of a date and the width of a small 64-bit integer.
_WIDE_INT = re.compile(b"\xd3(?:\x00{4}|\xff{4})")

_DECIMAL_BIAS = 6176
_TIMES = ("_createdAt", "_updatedAt")
_BSON_INT64 = 18  # the type marker of PyMongo's Int64


class Raw(bytes):
    """An encoded value, which is spliced into a message unchanged."""

    __slots__ = ()


def _unsupported(value: object) -> object:
    raise TypeError(f"a value of type {type(value).__name__} cannot be stored")


def pack(value: object, convert: Callable[[Any], object] = _unsupported) -> bytes:
    """Encodes a value. `convert` replaces values of unknown types."""
    encoder = _Encoder(convert)
    try:
        encoder.write(value, 0)
    except (TypeError, ValueError, OverflowError) as error:
        raise InvalidRequestError(str(error), Code.BAD_DOCUMENT) from error
    return bytes(encoder.out)


def pack_optional(value: object) -> bytes:
    return b"" if value is None else pack(value)


def pack_query(value: object) -> bytes:
    """Encodes a filter or a pipeline, or None."""
    return pack_optional(_with_dates(value, False, 0))


def _with_dates(value: object, is_time: bool, depth: int) -> object:
    """Converts the timestamps that are compared with `_createdAt` or `_updatedAt`, which are dates in a query."""
    if depth > _MAX_DEPTH:
        raise LimitError("a value is nested too deeply, or contains itself", Code.TOO_DEEP)
    if isinstance(value, dict):
        return {name: _with_dates(item, is_time or name in _TIMES, depth + 1) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_with_dates(item, is_time, depth + 1) for item in value]
    return value.to_datetime() if is_time and isinstance(value, Timestamp) else value


def fields_of(value: object) -> Mapping[str, Any] | None:
    """Returns the fields of a mapping, a dataclass or a pydantic model, and None for other values."""
    if isinstance(value, Mapping) and not hasattr(type(value), "_stored_as_dataclass"):
        return value
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(value, "model_dump"):
        dump: dict[str, Any] = _storable(value.model_dump(by_alias=True, round_trip=True))
        return dump
    return None


def _storable(value: Any) -> Any:
    """Replaces pydantic's own types, such as URLs, with their JSON form, which it can read back."""
    if isinstance(value, dict):
        return {name: _storable(item) for name, item in value.items()}
    if isinstance(value, list | tuple | set | frozenset):
        return [_storable(item) for item in value]
    if value is None or isinstance(value, str | int | float | bytes | date | Decimal | UUID | Opaque | enum.Enum):
        return value
    if hasattr(value, "get_secret_value"):  # its JSON form is a row of asterisks
        return _storable(value.get_secret_value())
    from pydantic_core import to_jsonable_python

    return to_jsonable_python(value)


class _Encoder:
    __slots__ = ("convert", "out", "packer")

    def __init__(self, convert: Callable[[Any], object]) -> None:
        self.convert = convert
        self.out = bytearray()
        self.packer = msgpack.Packer(buf_size=256)

    def write(self, value: Any, depth: int) -> None:
        if depth > _MAX_DEPTH:
            raise LimitError("a value is nested too deeply, or contains itself", Code.TOO_DEEP)
        out, plain, kind = self.out, self.packer.pack, type(value)
        if kind in _PLAIN:
            out += plain(value)
        elif kind is dict:
            out += self.packer.pack_map_header(len(value))
            for name, item in value.items():
                if not isinstance(name, str):
                    raise TypeError(f"a field name must be a string, not {name!r}")
                out += plain(name)
                self.write(item, depth + 1)
        elif kind is list:
            out += self.packer.pack_array_header(len(value))
            for item in value:
                if type(item) in _PLAIN:
                    out += plain(item)
                else:
                    self.write(item, depth + 1)
        elif kind is Raw:
            out += value
        elif kind is float:
            out += _NAN if math.isnan(value) else plain(value + 0.0)  # the sum turns -0 into 0
        elif self.convert is not _unsupported:
            self.write(self.convert(value), depth)
        else:
            self.write(_simplify(value), depth)


def _simplify(value: object) -> object:
    """Returns a value of a built-in type, or its encoding."""
    match value:
        case Int64() if -(2**31) <= value < 2**31:
            return Raw(struct.pack(">Bq", 0xD3, value))
        case enum.Enum():
            return value.value
        case int() if getattr(value, "_type_marker", None) == _BSON_INT64:
            return Int64(value)
        case bytes() if subtype := getattr(value, "subtype", 0):  # PyMongo's Binary
            return Opaque(EXT_BINARY, bytes([subtype]) + value)
        case int():
            return int(value)
        case float():
            return float(value)
        case str():
            return str(value)
        case bytes() | bytearray() | memoryview():
            return bytes(value)
        case list() | tuple() | set() | frozenset():
            return list(value)
        case date() | Decimal() | UUID() | Opaque():
            extension = to_extension(value)
            if extension.code == EXT_DATE:
                return Raw(_DATE_HEADER + extension.data)
            return Raw(msgpack.packb(msgpack.ExtType(extension.code, extension.data)))
    fields = fields_of(value)
    return _unsupported(value) if fields is None else dict(fields)


def to_extension(value: date | Decimal | UUID | Opaque) -> Opaque:
    match value:
        case datetime():
            if value.utcoffset() is None:
                raise ValueError(f"the date {value} has no time zone (set tzinfo, as in datetime.now(timezone.utc))")
            elapsed = value - EPOCH
            nanoseconds = elapsed.microseconds * 1000 + getattr(value, "nanosecond", 0)
            return Opaque(EXT_DATE, _DATE.pack(nanoseconds, elapsed.days * 86400 + elapsed.seconds))
        case date():
            return to_extension(datetime(value.year, value.month, value.day, tzinfo=timezone.utc))
        case Decimal():
            return Opaque(EXT_DECIMAL, _decimal_bits(value).to_bytes(16, "big"))
        case UUID():
            return Opaque(EXT_BINARY, SUBTYPE_UUID + value.bytes)
    return value


def from_extension(code: int, data: bytes) -> object:
    if code == EXT_DATE:
        return _date(data)
    if code == EXT_DECIMAL:
        return _decimal(int.from_bytes(data, "big"))
    if code == EXT_OBJECT_ID:
        return ObjectId(data)
    if code == EXT_BINARY and len(data) == 17 and data.startswith(SUBTYPE_UUID):
        return UUID(bytes=data[1:])
    return Opaque(code, data)


def _date(data: bytes) -> datetime | Opaque:
    nanoseconds, seconds = _DATE.unpack(data)
    try:
        moment = EPOCH + timedelta(0, seconds, nanoseconds // 1000)
    except OverflowError:  # BSON has dates before the year 1 and after 9999
        return Opaque(EXT_DATE, data)
    if nanoseconds % 1000 == 0:
        return moment
    precise = NanoDatetime.combine(moment, moment.timetz())
    precise.nanosecond = nanoseconds % 1000
    return precise


def _decimal_bits(value: Decimal) -> int:
    """Returns the IEEE 754 decimal128 with a binary coefficient."""
    if value.is_nan():
        return 0x7C << 120
    if value.is_infinite():
        return value.is_signed() << 127 | 0x78 << 120
    context = Context(prec=34, Emin=-6143, Emax=6144, clamp=1, traps=[Inexact, Overflow])
    try:
        sign, digits, exponent = context.create_decimal(value).as_tuple()
    except (Inexact, Overflow):
        raise ValueError(f"the decimal {value} does not fit 34 digits and an exponent of -6176 to 6111") from None
    return sign << 127 | (int(exponent) + _DECIMAL_BIAS) << 113 | int("".join(map(str, digits)))


def _decimal(bits: int) -> Decimal:
    sign = "-" if bits >> 127 else ""
    if bits >> 123 & 0xF == 0xF:
        return Decimal("NaN" if bits >> 122 & 1 else sign + "Infinity")
    return Decimal(f"{sign}{bits & (1 << 113) - 1}E{(bits >> 113 & 0x3FFF) - _DECIMAL_BIAS}")


def unpack(data: bytes) -> Any:
    """Decodes a value. It raises ValueError if the bytes are malformed."""
    try:
        if _DATE_HEADER not in data and not _WIDE_INT.search(data):
            return msgpack.unpackb(data, ext_hook=from_extension)
        unpacker = msgpack.Unpacker(ext_hook=from_extension, max_buffer_size=len(data))
        unpacker.feed(data)
        value = _read(unpacker, data)
        if unpacker.tell() != len(data):
            raise ValueError("bytes follow the value")
        return value
    except (msgpack.UnpackException, LookupError, RecursionError, TypeError, struct.error) as error:
        raise ValueError(f"malformed MessagePack: {error!r}") from error


def _read(unpacker: Any, data: bytes) -> Any:
    start = unpacker.tell()
    head = data[start]
    if 0x80 <= head <= 0x8F or head in (0xDE, 0xDF):
        return {unpacker.unpack(): _read(unpacker, data) for _ in range(unpacker.read_map_header())}
    if 0x90 <= head <= 0x9F or head in (0xDC, 0xDD):
        return [_read(unpacker, data) for _ in range(unpacker.read_array_header())]
    value = unpacker.unpack()
    if head == 0xD3 and -(2**31) <= value < 2**31:
        return Int64(value)
    if head == 0xC7 and data.startswith(_DATE_HEADER, start):
        return _date(data[start + 3 : start + 15])
    return value
