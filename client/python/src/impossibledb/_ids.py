"""Document IDs on the wire: strings, or the order-preserving keys of docs/protocol.md for other values."""

from __future__ import annotations

import base64
import io
import math
import os
import struct
import time
from datetime import date
from decimal import Decimal
from typing import Any
from uuid import UUID

import xxhash

from ._messages_gen import Code
from ._types import EXT_BINARY, EXT_BSON, EXT_DATE, EXT_OBJECT_ID, ObjectId, Opaque
from ._values import from_extension, pack, to_extension, unpack
from .errors import InvalidRequestError

Key = str | bytes

_MARK = b"\xf8"
_END, _NULL, _NUMBER, _STRING, _OBJECT, _ARRAY = b"\x00", b"\x18", b"\x20", b"\x28", b"\x30", b"\x38"
_BYTES, _OBJECT_ID, _BOOL, _DATE, _BSON_TIME = b"\x40", b"\x48", b"\x50", b"\x58", b"\x60"
_CONSTANTS = {_NULL: None, b"\x08": Opaque(EXT_BSON, b"\xff"), b"\xf0": Opaque(EXT_BSON, b"\x7f")}  # min and max key

# A number is a float, the distance of an integer from it, and the digits of a decimal that neither can express.
_NUMBER_BITS = 8 * (8 + 2 + 18)
_EXPONENT_BIAS = 1 << 13

_BASE32 = bytes.maketrans(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567", b"0123456789abcdefghjkmnpqrstvwxyz")


def new_id() -> str:
    """Returns an ID of 24 characters: the time in milliseconds, then 72 random bits."""
    data = (time.time_ns() // 1_000_000).to_bytes(6, "big") + os.urandom(9)
    return base64.b32encode(data).translate(_BASE32).decode()


def encode_id(value: object) -> Key:
    if type(value) is not str:
        value = unpack(pack(value))  # reduces enums and models to stored types
    if isinstance(value, str):
        if value and (value.isascii() or pack(value)):  # packing rejects lone surrogates
            return value
    elif value is not None and not isinstance(value, list):
        return _MARK + _key(value)
    raise InvalidRequestError(f"{value!r} cannot be a document's ID", Code.BAD_ID)


def decode_id(key: Key) -> Any:
    if isinstance(key, str):
        return key
    source = io.BytesIO(key[1:])
    return _read(source.read(1), source)


def partition(collection: str, separator: str, key: Key, partitions: int) -> int:
    if isinstance(key, str):
        key = (key.partition(separator)[0] if separator else key).encode()
    return xxhash.xxh64_intdigest(collection.encode() + b"\x00" + key) % partitions


def _key(value: object) -> bytes:
    match value:
        case bool():
            return _BOOL + bytes([value])
        case int() | float() | Decimal():
            return _NUMBER + _number(value)
        case str():
            return _STRING + _escaped(value)
        case bytes():
            return _binary(b"\x00" + value)
        case list():
            return _ARRAY + b"".join(map(_key, value)) + _END
        case dict():
            keys = {name: _key(item) for name, item in value.items()}
            return _OBJECT + b"".join(key[:1] + _escaped(name) + key[1:] for name, key in keys.items()) + _END
        case date() | UUID() | Opaque():
            extension = to_extension(value)
            data = extension.data
            if extension.code == EXT_DATE:
                return _DATE + bytes([data[4] ^ 0x80]) + data[5:] + data[:4]
            if extension.code == EXT_OBJECT_ID:
                return _OBJECT_ID + data
            if extension.code == EXT_BINARY:
                return _binary(data)
            if data.startswith(b"\x11"):
                return _BSON_TIME + data[1:]
    for key, constant in _CONSTANTS.items():
        if value == constant:
            return key
    raise InvalidRequestError(f"{value!r} cannot be part of a document's ID", Code.BAD_ID)


def _escaped(text: str) -> bytes:
    return text.encode().replace(b"\x00", b"\x00\xff") + b"\x00\x01"


def _binary(subtype_and_data: bytes) -> bytes:
    size = len(subtype_and_data) - 1
    return _BYTES + (bytes([size]) if size < 0xFF else b"\xff" + size.to_bytes(4, "big")) + subtype_and_data


def _number(value: int | float | Decimal) -> bytes:
    exact = Decimal.from_float(value) if isinstance(value, float) else Decimal(value)
    negative = exact.is_nan() or exact < 0
    bits = int.from_bytes(_magnitude(exact.copy_abs()), "big") | 1 << _NUMBER_BITS - 1
    out = bytearray()
    for shift in range(_NUMBER_BITS - 7, -1, -7):
        chunk, bits = divmod(bits, 1 << shift)
        out.append((chunk << 1 | (bits > 0)) ^ (0xFF if negative else 0))
        if not bits:
            break
    return bytes(out)


def _magnitude(exact: Decimal) -> bytes:
    if not exact.is_finite():
        return struct.pack(">dH18x", math.nan if exact.is_nan() else math.inf, 0)
    below = float(exact)
    if Decimal.from_float(below) > exact:
        below = math.nextafter(below, 0)
    distance = int(exact) - int(below) if below < 2**63 else 0
    head = struct.pack(">dH", below, distance)
    if exact == (int(below) + distance if distance else Decimal.from_float(below)):
        return head + bytes(18)
    coefficient = int("".join(map(str, exact.as_tuple().digits)).ljust(34, "0"))
    return head + (exact.adjusted() + _EXPONENT_BIAS).to_bytes(2, "big") + coefficient.to_bytes(16, "big")


def _read(kind: bytes, source: io.BytesIO) -> Any:
    if kind == _NUMBER:
        return _read_number(source)
    if kind == _STRING:
        return _read_string(source)
    if kind == _OBJECT:
        return {_read_string(source): _read(field, source) for field in iter(lambda: source.read(1), _END)}
    if kind == _ARRAY:
        return [_read(item, source) for item in iter(lambda: source.read(1), _END)]
    if kind == _BYTES:
        size = source.read(1)[0]
        data = source.read(1 + (size if size < 0xFF else int.from_bytes(source.read(4), "big")))
        return from_extension(EXT_BINARY, data) if data[0] else data[1:]
    if kind == _OBJECT_ID:
        return ObjectId(source.read(12))
    if kind == _BOOL:
        return source.read(1) == b"\x01"
    if kind == _DATE:
        data = source.read(12)
        return from_extension(EXT_DATE, data[8:] + bytes([data[0] ^ 0x80]) + data[1:8])
    if kind == _BSON_TIME:
        return Opaque(EXT_BSON, b"\x11" + source.read(8))
    return _CONSTANTS[kind]


def _read_string(source: io.BytesIO) -> str:
    out = bytearray()
    while (byte := source.read(1)[0]) or source.read(1) == b"\xff":
        out.append(byte)
    return out.decode()


def _read_number(source: io.BytesIO) -> int | float | Decimal:
    byte = source.read(1)[0]
    negative = byte < 0x80
    bits = 0
    for shift in range(_NUMBER_BITS - 7, -1, -7):
        byte ^= 0xFF if negative else 0
        bits |= byte >> 1 << shift
        if not byte & 1:
            break
        byte = source.read(1)[0]
    data = (bits ^ 1 << _NUMBER_BITS - 1).to_bytes(_NUMBER_BITS // 8, "big")
    below, distance, exponent = struct.unpack(">dHH", data[:12])
    if exponent:
        digits = str(int.from_bytes(data[12:], "big")).rstrip("0")
        return Decimal(f"{'-' if negative else ''}{digits}E{exponent - _EXPONENT_BIAS - len(digits) + 1}")
    sign = -1 if negative else 1
    if below.is_integer() and -(2**63) <= sign * below < 2**63:
        return sign * (int(below) + int(distance))
    return sign * float(below)
