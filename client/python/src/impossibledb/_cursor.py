"""Results that arrive in batches."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Generic
from uuid import UUID

from ._documents import Document, T
from ._types import ObjectId, Timestamp
from ._values import fields_of

if TYPE_CHECKING:
    import pandas
    import pyarrow
    from typing_extensions import Self

#: Returns the next batch, its read timestamp, and whether more may follow. It changes nothing if it fails.
Fetch = Callable[[], Awaitable[tuple[list[T], int, bool]]]


class AsyncBatches(Generic[T]):
    """An iterator that fetches its items in batches. After an error or a cancellation it can continue."""

    def __init__(self) -> None:
        self._buffer: deque[T] = deque()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        if not self._buffered() and not await self._wait():
            raise StopAsyncIteration
        return self._take()

    async def try_next(self, timeout: float) -> T | None:
        """Returns the next item, or None at the end or if none arrives within `timeout` seconds."""
        with contextlib.suppress(asyncio.TimeoutError):
            if self._buffered() or await asyncio.wait_for(self._wait(), timeout):
                return self._take()
        return None

    def _buffered(self) -> bool:
        return bool(self._buffer)

    async def _wait(self) -> bool:
        while not self._buffer:
            if not await self._fill():
                return False
        return True

    def _take(self) -> T:
        return self._buffer.popleft()

    async def _fill(self) -> bool:
        """Appends a batch, which may be empty. Returns False at the end."""
        raise NotImplementedError


class AsyncSubscription(AsyncBatches[T]):
    """An endless iterator that holds resources on the servers until it is closed."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        raise NotImplementedError


class AsyncCursor(AsyncBatches[T]):
    """The results of a read. Nothing is sent before the first one is needed."""

    def __init__(self, fetch: Fetch[T]) -> None:
        super().__init__()
        self._fetch = fetch
        self._more = True
        self._timestamp = Timestamp()

    @property
    def timestamp(self) -> Timestamp:
        """The read timestamp of a query or pipeline, after its first batch."""
        return self._timestamp

    async def to_list(self) -> list[T]:
        """Returns the remaining results."""
        return [item async for item in self]

    async def to_pandas(self) -> pandas.DataFrame:
        """Returns the remaining results with a column for `_id` and each field. It needs the extra `pandas`."""
        import pandas

        columns = _columns(await self.to_list())
        # pandas would turn integers with gaps into floats, which rounds them.
        return pandas.DataFrame(
            {name: pandas.array(values, "Int64") if _has_gaps(values) else values for name, values in columns.items()}
        )

    async def to_arrow(self) -> pyarrow.Table:
        """Returns the remaining results as `to_pandas` does, with IDs as text. It needs the extra `arrow`."""
        import pyarrow

        return pyarrow.table(_plain(_columns(await self.to_list())))

    async def _fill(self) -> bool:
        if not self._more:
            return False
        items, timestamp, self._more = await self._fetch()
        self._timestamp = Timestamp(timestamp)
        self._buffer.extend(items)
        return True


def _columns(items: list[Any]) -> dict[str, list[Any]]:
    rows = [_row(item) for item in items]
    names = dict.fromkeys(name for row in rows for name in row)
    return {name: [row.get(name) for row in rows] for name in names}


def _row(item: object) -> Mapping[str, Any]:
    if isinstance(item, Document):
        return {"_id": item.id, **(fields_of(item.data) or {})}
    return fields_of(item) or {}


def _has_gaps(values: list[Any]) -> bool:
    present = [value for value in values if value is not None]
    return 0 < len(present) < len(values) and all(isinstance(v, int) and not isinstance(v, bool) for v in present)


def _plain(value: Any) -> Any:
    """Replaces the values for which Arrow infers no type."""
    if isinstance(value, ObjectId | UUID):
        return str(value)
    if isinstance(value, list):
        return [_plain(item) for item in value]
    fields = None if isinstance(value, str | int | float) else fields_of(value)
    return value if fields is None else {name: _plain(item) for name, item in fields.items()}
