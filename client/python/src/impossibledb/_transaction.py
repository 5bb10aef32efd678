"""Transactions. The node keeps the read set and the writes, so each belongs to one connection."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, overload

from . import _messages_gen as wire
from ._by_id import Delete, Insert, Operators, Put, Update, Write
from ._cluster import Cluster, Handle
from ._connection import Connection
from ._cursor import AsyncCursor
from ._documents import Document, Fields, T, load_document
from ._ids import decode_id, encode_id
from ._messages_gen import Code, Kind, Reply, Request
from ._queries import AsyncQueries
from ._retry import RequestId, Retry, is_transient
from ._streams import NewEvent, append_request
from ._types import Timestamp
from ._values import pack_optional, pack_query, unpack
from .errors import (
    AuthenticationError,
    CollectionNotFoundError,
    Error,
    InvalidRequestError,
    OutcomeUnknownError,
    TransactionConflictError,
)

if TYPE_CHECKING:
    from typing_extensions import Self

_MAX_SECONDS = 300
# Only these rejections say that a commit without a response has not happened.
_NOT_COMMITTED = frozenset({Code.TXN_CONFLICT, Code.TXN_ABORTED})


class AsyncTransaction:
    """A serializable transaction. As a context manager it commits at the end, or rolls back after an exception."""

    def __init__(self, handle: Handle, begin: wire.SessionBeginRequest, timeout: float) -> None:
        self._handle = handle
        self._options = handle.options  # they change with the user
        self._begin = begin
        self._timeout = timeout
        self._retry: Retry | None = None  # spans all attempts
        self._lock = asyncio.Lock()  # the node takes one request at a time
        self._timestamp = Timestamp()
        self._reset()

    def _reset(self) -> None:
        self._session: tuple[Cluster, Connection, wire.RequestID] | None = None
        self._token = b""
        self._commit = RequestId()
        self._failure: Error | None = None
        self._ended = False
        self._committed = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, exc_type: type[BaseException] | None, *exc_info: object) -> None:
        try:
            if not exc_type and not self._ended:
                await self.commit()
        finally:
            await self.rollback()

    @property
    def timestamp(self) -> Timestamp:
        """The commit timestamp; 0 before the commit, or if nothing was written."""
        return self._timestamp

    @overload
    def collection(self, name: str) -> AsyncTransactionCollection[dict[str, Any]]: ...
    @overload
    def collection(self, name: str, model: type[T]) -> AsyncTransactionCollection[T]: ...
    def collection(self, name: str, model: type[Any] = dict) -> AsyncTransactionCollection[Any]:
        """Returns a collection whose reads and writes belong to the transaction."""
        return AsyncTransactionCollection(self, name, model)

    async def append(
        self, collection: str, stream: str, events: Iterable[NewEvent], *, expected_version: int | None = None
    ) -> int:
        """Appends events to a stream, and returns its new version."""
        return (await self._write(append_request(collection, stream, events, expected_version))).version

    async def commit(self) -> Timestamp:
        """Commits, and returns the commit timestamp. After OutcomeUnknownError it can be called again."""
        async with self._lock:
            if not self._commit.in_doubt:
                self._check_open()
            self._ended = True
            if self._session:
                cluster, connection, id = self._session
                request, retry = wire.SessionEndRequest(id, self._token), Retry(self._timeout)
                write = self._commit if self._token else None
                try:
                    [reply] = await cluster.request(
                        wire.KIND_SESSION_COMMIT, request, retry, write, _NOT_COMMITTED, prefer=connection
                    )
                except OutcomeUnknownError as error:
                    error.request_id = None
                    raise
                cluster.observe(reply.time)
                self._timestamp, self._session = Timestamp(reply.time), None
            self._committed = True
            return self._timestamp

    async def rollback(self) -> None:
        """Discards the writes. It does nothing after a commit."""
        self._ended = True
        if self._session and not self._commit.in_doubt:
            cluster, connection, id = self._session
            self._session = None
            if cluster.loop is asyncio.get_running_loop():
                connection.notify(wire.KIND_SESSION_ROLLBACK, wire.SessionEndRequest(id))

    async def _restart(self, error: Exception) -> bool:
        """Prepares another attempt after the failure of one, or reports that there is none."""
        if self._committed:
            return False
        if not isinstance(error, Error) and not (self._token or self._ended):
            # The application may have failed on a stale read. Without writes, a commit only validates the reads.
            try:
                await self.commit()
            except Error as conflict:
                error = conflict
        await self.rollback()
        if not isinstance(error, TransactionConflictError) or not self._retry or self._commit.in_doubt:
            return False
        await self._retry.pause(error)
        self._reset()
        return True

    def _check_open(self) -> None:
        if self._ended:
            raise InvalidRequestError("the transaction has ended", Code.BAD_REQUEST)
        if self._options is not self._handle.options:
            raise AuthenticationError("the client's user changed during the transaction", Code.NOT_LOGGED_IN)
        if self._session and self._session[0] is not self._handle.get():
            raise InvalidRequestError("the transaction belongs to another process or event loop", Code.BAD_REQUEST)
        if self._failure:
            raise self._failure

    async def _open(self, retry: Retry) -> tuple[Cluster, Connection, wire.RequestID]:
        cluster = self._handle.get()
        while True:
            connection = await cluster.connection(retry)
            self._begin.timeout_millis = max(1, int(min(retry.deadline - cluster.loop.time(), _MAX_SECONDS) * 1000))
            try:
                [begun] = await connection.request(wire.KIND_SESSION_BEGIN, self._begin, retry.deadline)
            except Error as error:
                if not is_transient(error):
                    raise
                await cluster.recover(retry, connection, error)
            else:
                self._begin.retry = begun
                return cluster, connection, begun.transaction

    async def _request(self, kind: Kind[Request, Reply], build: Callable[[wire.RequestID], Request]) -> list[Reply]:
        is_write = kind.number == wire.KIND_SESSION_WRITE.number
        async with self._lock:
            self._check_open()
            retry = self._retry = self._retry or Retry(self._timeout)
            cluster, connection, id = self._session = self._session or await self._open(retry)
            try:
                return await connection.request(kind, build(id), retry.deadline)
            except asyncio.CancelledError:
                self._failure = TransactionConflictError("a request was cancelled", Code.TXN_ABORTED)
                raise
            except Error as error:
                if is_transient(error):
                    retry.failed = connection
                    cluster.refresh()
                    self._failure = TransactionConflictError(f"the transaction was aborted: {error}", Code.TXN_ABORTED)
                    raise self._failure from error
                if is_write or isinstance(error, TransactionConflictError):
                    self._failure = error
                raise

    async def _write(self, request: wire.SessionWriteRequest) -> wire.SessionWriteReply:
        [reply] = await self._request(wire.KIND_SESSION_WRITE, lambda id: dataclasses.replace(request, transaction=id))
        self._token = reply.token
        return reply


class AsyncTransactionCollection(AsyncQueries[T]):
    """A collection in a transaction. A failed write ends the transaction. The commit checks most conditions."""

    def __init__(self, transaction: AsyncTransaction, name: str, model: type[T]) -> None:
        super().__init__(name, model)
        self._transaction = transaction

    async def get(self, id: object, *, for_update: bool = False) -> Document[T] | None:
        """Returns a document. `for_update` locks it, which avoids conflicts over a contended one."""
        key = encode_id(id)
        try:
            [result] = await self._transaction._request(
                wire.KIND_SESSION_GET, lambda session: wire.SessionGetRequest(session, self._name, key, for_update)
            )
        except CollectionNotFoundError:  # the commit checks that it is still empty
            return None
        return None if result.error else load_document(result.doc, self._model)

    def aggregate(
        self, pipeline: Sequence[Fields], *, let: Fields | None = None, collation: Fields | None = None
    ) -> AsyncCursor[dict[str, Any]]:
        """Runs a pipeline without `$out` and `$merge`."""
        query = wire.AggregateRequest(self._name, pack_query(pipeline), pack_optional(let), pack_optional(collation))

        async def fetch() -> tuple[list[dict[str, Any]], int, bool]:
            pages = await self._transaction._request(
                wire.KIND_SESSION_AGGREGATE, lambda id: wire.SessionAggregateRequest(id, query)
            )
            return [row for page in pages for row in unpack(page.results)], pages[-1].time, False

        return AsyncCursor(fetch)

    async def put(self, id: object, document: T, *, if_version: int | None = None) -> None:
        """Creates or replaces a document."""
        await self.bulk_write([Put(id, document, if_version=if_version)])

    async def insert(self, document: T, *, id: object = None) -> Any:
        """Creates a document, and returns its ID: `id`, its `_id`, or a generated one."""
        write = Insert(document, id=id)
        await self.bulk_write([write])
        return decode_id(write._item.id)

    async def update(
        self,
        id: object,
        update: Operators,
        *,
        upsert: bool = False,
        if_version: int | None = None,
        array_filters: Sequence[Fields] | None = None,
    ) -> None:
        """Applies update operators. With `upsert`, a missing document starts empty."""
        await self.bulk_write([Update(id, update, upsert=upsert, if_version=if_version, array_filters=array_filters)])

    async def delete(self, id: object, *, if_version: int | None = None) -> None:
        await self.bulk_write([Delete(id, if_version=if_version)])

    async def bulk_write(self, writes: Iterable[Write]) -> None:
        """Sends many writes in one request."""
        if items := [write._item for write in writes]:
            await self._transaction._write(wire.SessionWriteRequest(collection=self._name, items=items))

    async def _query(self, request: wire.FindRequest) -> list[wire.FindPage]:
        request.reader = ""  # a transaction ends long before its snapshot expires
        return await self._transaction._request(
            wire.KIND_SESSION_QUERY, lambda id: wire.SessionQueryRequest(id, request)
        )

    async def _write_where(self, where: wire.WriteWhere, request_id: RequestId | None) -> wire.SessionWriteReply:
        if request_id:
            raise InvalidRequestError("a write in a transaction has no request ID", Code.BAD_REQUEST)
        return await self._transaction._write(wire.SessionWriteRequest(collection=self._name, where=where))
