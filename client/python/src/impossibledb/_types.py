"""The value types that Python lacks."""

from __future__ import annotations

import os
import time
from datetime import datetime, timedelta, timezone
from typing import Any, SupportsIndex

EXT_DATE, EXT_DECIMAL, EXT_OBJECT_ID, EXT_BINARY, EXT_BSON = -1, 1, 2, 3, 5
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


class Opaque:
    """A value of a rare BSON type, such as a regular expression, as a MessagePack extension."""

    # It is no dataclass, because pydantic would store one as an object.
    def __init__(self, code: int, data: bytes) -> None:
        self.code, self.data = code, data

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Opaque) and (self.code, self.data) == (other.code, other.data)

    def __hash__(self) -> int:
        return hash(self.data)

    def __repr__(self) -> str:
        return f"Opaque({self.code}, {self.data!r})"


class ObjectId(Opaque):
    """MongoDB's 12-byte ID, from bytes or hexadecimal digits. Without an argument it is a new one."""

    def __init__(self, value: bytes | str | None = None) -> None:
        if value is None:
            value = int(time.time()).to_bytes(4, "big") + os.urandom(8)
        super().__init__(EXT_OBJECT_ID, bytes.fromhex(value) if isinstance(value, str) else value)
        if len(self.data) != 12:
            raise ValueError(f"an object ID has 12 bytes, not {len(self.data)}")

    def __str__(self) -> str:
        return self.data.hex()

    def __repr__(self) -> str:
        return f"ObjectId('{self}')"

    @classmethod
    def __get_pydantic_core_schema__(cls, source: object, handler: object) -> Any:
        """Lets a pydantic model have such a field, which is text in JSON."""
        from pydantic_core import core_schema

        text = core_schema.no_info_after_validator_function(cls, core_schema.str_schema())
        value = core_schema.union_schema([core_schema.is_instance_schema(cls), text])
        return core_schema.json_or_python_schema(text, value, serialization=core_schema.to_string_ser_schema())
