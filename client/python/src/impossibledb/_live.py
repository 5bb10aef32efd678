"""Live queries."""

from __future__ import annotations

import asyncio
import itertools
import math
from dataclasses import dataclass
from typing import Any, Generic

from . import _messages_gen as wire
from ._cluster import Cluster, Handle
from ._connection import Connection
from ._cursor import AsyncSubscription
from ._documents import Document, T, load_document
from ._feed import WAIT_SECONDS
from ._messages_gen import Code
from ._retry import Retry, is_transient
from ._types import Timestamp
from .errors import ConfigurationError, Error, UnavailableError, _from_response

_RESPONSE_SECONDS = WAIT_SECONDS + 30
_MAX_ADDED = 10_000  # by one request


@dataclass(frozen=True)
class Snapshot(Generic[T]):
    """The result of a live query as of a commit timestamp."""

    documents: list[Document[T]]
    timestamp: Timestamp
    #: The history since the previous result was gone, so the server has computed this one anew.
    expired: bool


class AsyncLiveQuery(AsyncSubscription[Snapshot[T]], Generic[T]):
    """Yields a query's result, and again whenever it changes. A slow reader skips to the newest result."""

    def __init__(self, handle: Handle, find: wire.FindRequest, model: type[T]) -> None:
        super().__init__()
        cluster = handle.get()
        self._set = cluster.live = cluster.live or LiveSet(cluster)
        self._handle, self._model = handle, model
        self._request = wire.LiveQuery(next(self._set.ids), find)
        self._documents: list[Document[T]] = []
        self._unread = self._expired = self._closed = False
        self._error: Exception | None = None
        self._news = asyncio.Event()

    async def close(self) -> None:
        """Ends the query."""
        self._closed = True
        if self._set.cluster.loop is asyncio.get_running_loop():
            self._news.set()
            self._set.remove(self)

    async def _start(self, timeout: float) -> None:
        self._set.add(self)
        try:
            await asyncio.wait_for(self._news.wait(), None if timeout == math.inf else timeout)
            if self._error:
                raise self._error
        except BaseException as error:
            await self.close()
            if isinstance(error, asyncio.TimeoutError):
                raise UnavailableError(f"the live query has no result after {timeout:g} s", Code.TIMEOUT) from None
            raise

    async def _fill(self) -> bool:
        if self._closed:
            return False
        if self._error:
            raise self._error
        if self._handle.get() is not self._set.cluster:
            raise ConfigurationError("the live query belongs to another process or event loop")
        if self._unread:
            self._buffer.append(Snapshot(list(self._documents), Timestamp(self._request.time), self._expired))
            self._unread = self._expired = False
        else:
            self._news.clear()
            await self._news.wait()
        return True

    def _apply(self, update: wire.LiveUpdate) -> None:
        if update.error:
            raise _from_response(update.error)
        if update.reset:
            self._documents.clear()
        for patch in update.patches:
            if patch.op != wire.LIVE_ENTER:
                del self._documents[patch.from_]
            if patch.op != wire.LIVE_LEAVE:
                self._documents.insert(patch.to, load_document(patch.doc, self._model, update.shown))
        if update.reset or update.patches or not self._request.digest:
            self._unread = True
            self._news.set()
        self._expired |= update.expired
        self._request.digest = update.digest

    def _fail(self, error: Exception) -> None:
        self._error = error
        self._news.set()
        self._set.remove(self)


class LiveSet:
    """The live queries of a client, which advance together. One task polls for all of them."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.ids = itertools.count(1)
        self._queries: dict[int, AsyncLiveQuery[Any]] = {}
        self._running = False
        # The set on the server, if there is one.
        self._connection: Connection | None = None
        self._id = 0
        self._registered: set[int] = set()

    def add(self, query: AsyncLiveQuery[Any]) -> None:
        self._queries[query._request.id] = query
        self._interrupt()
        if not self._running:
            self._running = True
            self.cluster.spawn(self._run())

    def remove(self, query: AsyncLiveQuery[Any]) -> None:
        if self._queries.pop(query._request.id, None):
            self._interrupt()

    def move_to(self, cluster: Cluster) -> None:
        """Starts all queries again in the cluster of another user, and discards their results."""
        successor = cluster.live = LiveSet(cluster)
        successor.ids = self.ids
        for query in self._queries.values():
            query._set = successor
            query._unread = False
            query._request.digest = query._request.time = 0
            successor.add(query)
        self._queries.clear()

    def _interrupt(self, close: bool = False) -> None:
        if self._connection and self._id:
            self._connection.notify(wire.KIND_LIVE_INTERRUPT, wire.LiveInterruptRequest(self._id, close))

    def _forget(self) -> None:
        self._interrupt(close=True)
        self._connection, self._id, self._registered = None, 0, set()

    async def _run(self) -> None:
        failure: Exception = ConfigurationError("the client is closed")
        retry = Retry(math.inf)
        try:
            while self._queries:
                connection = self._connection = self._connection or await self.cluster.connection(retry)
                try:
                    await self._deliver(connection)
                    retry = Retry(math.inf)
                except Error as error:
                    if not is_transient(error) and error.code != Code.LIVE_SET_NOT_FOUND:
                        raise
                    self._forget()
                    await self.cluster.recover(retry, connection, error)
        except Exception as error:
            failure = error
        finally:
            self._running = False
            self._forget()
            for query in list(self._queries.values()):
                query._fail(failure)

    async def _deliver(self, connection: Connection) -> None:
        add = [query._request for id, query in self._queries.items() if id not in self._registered][:_MAX_ADDED]
        remove = list(self._registered - self._queries.keys())
        self._registered.difference_update(remove)
        self._registered.update(query.id for query in add)
        request = wire.LiveRequest(self._id, remove, add, wait_millis=WAIT_SECONDS * 1000)
        pages = await connection.request(wire.KIND_LIVE, request, self.cluster.loop.time() + _RESPONSE_SECONDS)
        self._id = pages[-1].set
        for update in (update for page in pages for update in page.updates):
            if query := self._queries.get(update.query):
                try:
                    query._apply(update)
                except Exception as error:  # also a document that does not fit the model
                    query._fail(error)
        for query in self._queries.values():
            if query._request.digest:
                query._request.time = pages[-1].time
