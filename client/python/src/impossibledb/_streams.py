"""Event streams."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from . import _messages_gen as wire
from ._cluster import Handle
from ._cursor import AsyncCursor
from ._feed import WAIT_SECONDS
from ._messages_gen import Code
from ._retry import RequestId
from ._types import Timestamp
from ._values import Raw, pack
from .errors import InvalidRequestError, UnavailableError


@dataclass(frozen=True)
class NewEvent:
    """An event to append. Its data and metadata are mappings, dataclasses or pydantic models."""

    type: str
    data: object = None
    metadata: object = None


@dataclass(frozen=True)
class Event:
    """A stored event."""

    stream: str
    #: Its sequence number in the stream: from 1, without gaps.
    version: int
    type: str
    data: dict[str, Any]
    metadata: dict[str, Any] | None
    timestamp: Timestamp
    #: Continues after this event, as `after`. It never expires.
    position: str


@dataclass(frozen=True)
class AppendResult:
    #: The number of the stream's events.
    version: int
    timestamp: Timestamp


def append_request(
    collection: str, stream: str, events: Iterable[NewEvent], expected_version: int | None
) -> wire.SessionWriteRequest:
    encoded = [wire.NewEvent(event.type, Raw(pack(event.data)), Raw(pack(event.metadata))) for event in events]
    append = wire.StreamAppend(stream, expected_version or 0, expected_version is None, encoded)
    return wire.SessionWriteRequest(collection=collection, append=append)


class AsyncStreams:
    """A collection of append-only event streams."""

    def __init__(self, handle: Handle, name: str, timeout: float) -> None:
        self._handle, self._name, self._timeout = handle, name, timeout

    async def create(self) -> None:
        """Creates the collection unless it exists. An append does not."""
        await self._handle.alter(wire.AlterRequest(self._name, wire.ALTER_CREATE_STREAMS), self._timeout)

    async def append(
        self,
        stream: str,
        events: Iterable[NewEvent],
        *,
        expected_version: int | None = None,
        request_id: RequestId | None = None,
    ) -> AppendResult:
        """Appends all events or none. `expected_version` is the number of events that the stream must have."""
        request = append_request(self._name, stream, events, expected_version)
        reply = await self._handle.write_once(request, request_id, self._timeout)
        return AppendResult(reply.version, Timestamp(reply.time))

    def read(
        self, stream: str, *, from_version: int = 0, reverse: bool = False, follow: bool = False
    ) -> AsyncCursor[Event]:
        """Returns the events of one stream. With `follow` it waits for new ones, and never ends."""
        if not stream:
            raise InvalidRequestError("the stream has no name (read_all reads all streams)", Code.BAD_REQUEST)
        return self._read(wire.ReadEventsRequest(self._name, stream, "", from_version, reverse), follow)

    def read_all(self, *, after: str = "", follow: bool = False) -> AsyncCursor[Event]:
        """Returns the events of all streams in commit order, after an event's position."""
        return self._read(wire.ReadEventsRequest(self._name, after=after), follow)

    def _read(self, request: wire.ReadEventsRequest, follow: bool) -> AsyncCursor[Event]:
        wait = WAIT_SECONDS if follow else 0
        request.wait_millis = wait * 1000

        async def fetch() -> tuple[list[Event], int, bool]:
            with contextlib.suppress(UnavailableError) if follow else contextlib.nullcontext():
                [page] = await self._handle.read(wire.KIND_READ_EVENTS, request, self._timeout + wait)
                if page.next:
                    request.after, request.from_version = page.next, 0
                return [_event(event) for event in page.events], 0, page.more or follow
            return [], 0, True

        return AsyncCursor(fetch)


def _event(event: wire.Event) -> Event:
    time = Timestamp(event.time)
    return Event(event.stream, event.version, event.type, event.data, event.metadata, time, event.position)
