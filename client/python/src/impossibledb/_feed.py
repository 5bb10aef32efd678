"""Change feeds."""

from __future__ import annotations

import contextlib
import dataclasses
from typing import Any, Generic, Literal

from . import _messages_gen as wire
from ._cluster import Handle
from ._cursor import AsyncSubscription
from ._documents import Document, Fields, T, load_document
from ._ids import decode_id
from ._messages_gen import Code
from ._queries import Moment, timestamp_of
from ._retry import Retry
from ._types import Timestamp
from ._values import pack_query
from .errors import Error, InternalError, UnavailableError

#: How long a node holds a request that waits for news.
WAIT_SECONDS = 20
_LEASE_SECONDS = 300

ChangeType = Literal["insert", "update", "delete", "create", "alter", "drop"]


@dataclasses.dataclass(frozen=True)
class Change(Generic[T]):
    """A change of a document, or with the types create, alter and drop of a collection."""

    type: ChangeType
    collection: str
    timestamp: Timestamp
    #: Continues after this change, as `resume_after`.
    resume_token: bytes
    #: The next change has the same timestamp, usually from the same transaction.
    more: bool
    id: Any = None
    version: int = 0
    #: The written version; None for a delete.
    document: Document[T] | None = None
    #: The previous version, with `include_before`. It is None too if both together exceed a response.
    before: Document[T] | None = None


class AsyncFeed(AsyncSubscription[Change[T]], Generic[T]):
    """Changes in commit order, each once. A feed outlives the loss of nodes."""

    def __init__(self, handle: Handle, request: wire.WatchRequest, model: type[T], timeout: float) -> None:
        super().__init__()
        self._handle, self._request, self._model, self._timeout = handle, request, model, timeout
        self._token = request.from_
        self._closed = False

    @property
    def resume_token(self) -> bytes:
        """Continues after the last returned change, as `resume_after`."""
        return self._token if self._buffer else self._request.from_

    async def close(self) -> None:
        """Ends the feed, and releases the history that the servers keep for it."""
        closed, self._closed = self._closed, True
        if self._request.held and not closed:
            with contextlib.suppress(Error):  # the lease also ends by itself
                release = wire.HoldRequest(self._request.hold, owner=self._request.owner)
                await self._handle.read(wire.KIND_HOLD, release, 1)

    def _take(self) -> Change[T]:
        change = super()._take()
        self._token = change.resume_token
        return change

    async def _fill(self) -> bool:
        if not self._closed:
            with contextlib.suppress(UnavailableError):
                await self._poll(WAIT_SECONDS)
        return not self._closed

    async def _poll(self, wait: int) -> None:
        request = self._request
        request.wait_millis = wait * 1000
        [page] = await self._handle.read(wire.KIND_WATCH, request, self._timeout + wait)
        if request.from_ and page.from_ != request.from_:
            raise InternalError("the feed's response does not follow its resume token", Code.INTERNAL)
        self._buffer.extend([self._change(event) for event in page.events])
        self._token, request.from_, request.held = page.from_, page.until, page.held

    def _change(self, event: wire.FeedEvent) -> Change[T]:
        found, kind = event.doc, _type_of(event, self._request.before)
        change: Change[T] = Change(kind, event.collection, Timestamp(event.time), event.place, event.more)
        if event.what:
            return change
        document = None if found.deleted else load_document(found, self._model)
        before = load_document(event.was, self._model) if event.was.body is not None else None
        id = document.id if document else decode_id(found.id)
        return dataclasses.replace(change, id=id, version=found.version, document=document, before=before)


def _type_of(event: wire.FeedEvent, with_before: bool) -> ChangeType:
    found = event.doc
    if event.what:
        return (
            "create" if event.what == wire.CATALOG_CREATED else "drop" if event.what == wire.CATALOG_GONE else "alter"
        )
    if found.deleted:
        return "delete"
    is_new = found.created_at == found.updated_at or found.version == 1 or (with_before and not event.was.version)
    return "insert" if is_new else "update"


async def open_feed(
    handle: Handle,
    collection: str,
    model: type[T],
    timeout: float,
    filter: Fields | None,
    resume_after: bytes | None,
    since: Moment | None,
    include_before: bool,
) -> AsyncFeed[T]:
    request = wire.WatchRequest(collection, filter=pack_query(filter), before=include_before)
    request.from_, request.after = resume_after or b"", timestamp_of(since)
    cluster = handle.get()
    await cluster.connection(Retry(timeout))  # the lease's ID needs the servers' clock
    request.hold, request.seconds, request.owner = cluster.request_id(), _LEASE_SECONDS, handle.options.name
    feed = AsyncFeed(handle, request, model, timeout)
    await feed._poll(0)
    return feed
