"""The value types that Python lacks."""

from __future__ import annotations

import os
import time
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, SupportsIndex

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


class Timestamp(int):
    """A commit or read timestamp. Its decimal text is the commit token of the HTTP API."""

    __slots__ = ()

    def to_datetime(self) -> datetime:
        return EPOCH + timedelta(milliseconds=self >> 16)

    @classmethod
    def from_datetime(cls, moment: datetime) -> Timestamp:
        """Returns the last timestamp in the millisecond of `moment`, which must have a time zone."""
        return cls((moment - EPOCH) // timedelta(milliseconds=1) << 16 | 0xFFFF)


class Int64(int):
    """An integer that is stored with 64 bits even if it fits into 32."""

    __slots__ = ()


class NanoDatetime(datetime):
    """A stored date that is more precise than a microsecond. Arithmetic drops the nanoseconds."""

    nanosecond = 0

    def __reduce_ex__(self, protocol: SupportsIndex, /) -> tuple[Any, ...]:
        return (*super().__reduce_ex__(protocol)[:2], self.__dict__)


@dataclass(frozen=True, order=True, init=False, repr=False)
class ObjectId:
    """MongoDB's 12-byte ID, from bytes or hexadecimal digits. Without an argument it is a new one."""

    binary: bytes

    def __init__(self, value: bytes | str | None = None) -> None:
        if value is None:
            value = int(time.time()).to_bytes(4, "big") + os.urandom(8)
        binary = bytes.fromhex(value) if isinstance(value, str) else value
        if len(binary) != 12:
            raise ValueError(f"an object ID has 12 bytes, not {len(binary)}")
        object.__setattr__(self, "binary", binary)

    def __str__(self) -> str:
        return self.binary.hex()

    def __repr__(self) -> str:
        return f"ObjectId('{self}')"


@dataclass(frozen=True)
class Opaque:
    """A value of a rare BSON type, such as a regular expression, as a MessagePack extension."""

    code: int
    data: bytes
