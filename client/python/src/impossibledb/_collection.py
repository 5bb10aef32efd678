"""Collections."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any

from . import _messages_gen as wire
from ._by_id import (
    Delete,
    Insert,
    Operators,
    PendingWrite,
    Put,
    Update,
    Write,
    batches,
    get_batch,
    resolve,
    write_batch,
)
from ._cluster import Handle
from ._cursor import AsyncCursor
from ._documents import Document, Fields, T, WriteResult, load_document
from ._feed import AsyncFeed, open_feed
from ._ids import decode_id, encode_id, new_id
from ._indexes import Index, IndexKeys, index_fields, load_index
from ._live import AsyncLiveQuery
from ._messages_gen import Code
from ._queries import AsyncQueries, MatchOptions, Moment, limit_of, match_request, timestamp_of
from ._retry import INVALID, RequestId, Retry
from ._types import Timestamp
from ._values import pack, pack_optional, pack_query, unpack
from .errors import BulkWriteError, CollectionNotFoundError, Error, NotFoundError, _from_code

if TYPE_CHECKING:
    from typing_extensions import Unpack


class AsyncCollection(AsyncQueries[T]):
    """The documents of one collection. Its first write creates it.

    A write is retried under one request ID until the timeout, and applies at most once.
    """

    def __init__(self, handle: Handle, name: str, model: type[T], timeout: float) -> None:
        super().__init__(name, model)
        self._handle = handle
        self._timeout = timeout

    async def get(self, id: object, *, version: int | None = None, at: Moment | None = None) -> Document[T] | None:
        """Returns the newest version of a document, or an earlier one."""
        request = wire.GetRequest(self._name, ids=[encode_id(id)], at_time=timestamp_of(at))
        request.at_version = limit_of(version)
        [found] = await get_batch(self._handle.get(), request, Retry(self._timeout))
        return load_document(found, self._model) if found else None

    async def get_many(self, ids: Iterable[object], *, at: Moment | None = None) -> list[Document[T] | None]:
        """Returns a document or None for each ID. Without `at` they are not of one snapshot."""
        request = wire.GetRequest(self._name, ids=[encode_id(id) for id in ids], at_time=timestamp_of(at))
        results = await get_batch(self._handle.get(), request, Retry(self._timeout))
        return [load_document(found, self._model) if found else None for found in results]

    def history(self, id: object) -> AsyncCursor[Document[T | None]]:
        """Returns the retained versions of a document, newest first. The data of a delete is None."""
        request = wire.HistoryRequest(self._name, id=encode_id(id))

        async def fetch() -> tuple[list[Document[Any]], int, bool]:
            try:
                [reply] = await self._handle.read(wire.KIND_HISTORY, request, self._timeout)
            except NotFoundError:
                if request.before:
                    raise
                return [], 0, False
            versions = [load_document(found, self._model) for found in reply.versions]
            request.before = versions[-1].version if versions else 0
            return versions, 0, reply.more

        return AsyncCursor(fetch)

    async def put(
        self, id: object, document: T, *, if_version: int | None = None, request_id: RequestId | None = None
    ) -> WriteResult[T]:
        """Creates or replaces a document."""
        return await self._write(Put(id, document, if_version=if_version), request_id)

    async def insert(self, document: T, *, id: object = None, request_id: RequestId | None = None) -> WriteResult[T]:
        """Creates a document, or raises AlreadyExistsError. Its ID is `id`, its `_id`, or a generated one."""
        request_id = request_id or RequestId()
        write = Insert(document, id=id)
        # A repeated call must not generate another ID.
        write._item.id = request_id._inserted = request_id._inserted or write._item.id
        return await self._write(write, request_id)

    async def update(
        self,
        id: object,
        update: Operators,
        *,
        upsert: bool = False,
        if_version: int | None = None,
        array_filters: Sequence[Fields] | None = None,
        return_document: bool = False,
        request_id: RequestId | None = None,
    ) -> WriteResult[T]:
        """Applies update operators. A missing document raises NotFoundError, or with `upsert` starts empty."""
        write = Update(id, update, upsert=upsert, if_version=if_version, array_filters=array_filters)
        write._item.return_doc = return_document
        return await self._write(write, request_id)

    async def delete(
        self, id: object, *, if_version: int | None = None, request_id: RequestId | None = None
    ) -> WriteResult[T]:
        """Deletes a document, or raises NotFoundError."""
        return await self._write(Delete(id, if_version=if_version), request_id)

    async def restore(
        self, id: object, version: int, *, if_version: int | None = None, request_id: RequestId | None = None
    ) -> WriteResult[T]:
        """Writes an old version as the newest, also of a deleted document."""
        write = Write(wire.OP_RESTORE, encode_id(id), None, if_version)
        write._item.restore_version = version
        return await self._write(write, request_id)

    async def bulk_write(self, writes: Iterable[Write], *, ordered: bool = False) -> list[WriteResult[T]]:
        """Runs many writes, not atomically. With `ordered` they run in order, and stop at the first failure.

        If any fails, BulkWriteError has all results. The timeout applies to each batch of 2,000 writes.
        """
        pending = [PendingWrite(dataclasses.replace(write._item)) for write in writes]
        for batch in batches(pending):
            await write_batch(self._handle.get(), self._name, batch, ordered, Retry(self._timeout))
            failures = [write.outcome for write in batch if isinstance(write.outcome, Error)]
            if any(ordered or failure.code >= Code.NOT_LEADER for failure in failures):
                break
        results = [self._result(write) for write in pending]
        failures = [result for result in results if isinstance(result, Error)]
        if failures:
            error = BulkWriteError(f"{len(failures)} of {len(results)} writes failed: {failures[0]}", failures[0].code)
            error.results, error.outcome_unknown = results, any(failure.outcome_unknown for failure in failures)
            raise error
        return [result for result in results if not isinstance(result, Error)]

    def aggregate(
        self,
        pipeline: Sequence[Fields],
        *,
        at: Moment | None = None,
        let: Fields | None = None,
        collation: Fields | None = None,
    ) -> AsyncCursor[dict[str, Any]]:
        """Runs a pipeline on one snapshot. One that ends with `$out` or `$merge` also runs only when it is iterated."""
        request = wire.AggregateRequest(self._name, pack_query(pipeline), pack_optional(let), pack_optional(collation))
        request.at_time = timestamp_of(at)
        write = None
        if pipeline and isinstance(pipeline, Sequence) and ("$out" in pipeline[-1] or "$merge" in pipeline[-1]):
            request.job, write = new_id(), RequestId()

        async def fetch() -> tuple[list[dict[str, Any]], int, bool]:
            pages = await self._handle.get().request(wire.KIND_AGGREGATE, request, Retry(self._timeout), write, INVALID)
            return [row for page in pages if page.results for row in unpack(page.results)], pages[-1].time, False

        return AsyncCursor(fetch)

    async def watch(
        self,
        filter: Fields | None = None,
        *,
        resume_after: bytes | None = None,
        since: Moment | None = None,
        include_before: bool = False,
    ) -> AsyncFeed[T]:
        """Starts a feed of the documents that match before or after a change, by default from now on."""
        return await open_feed(
            self._handle, self._name, self._model, self._timeout, filter, resume_after, since, include_before
        )

    async def live(
        self,
        filter: Fields | None = None,
        *,
        sort: Fields | None = None,
        projection: Fields | None = None,
        skip: int = 0,
        limit: int | None = None,
        **options: Unpack[MatchOptions],
    ) -> AsyncLiveQuery[T]:
        """Starts a live query. All those of a client advance together, so no transaction is seen in part."""
        find = match_request(filter, sort, projection, **options)
        find.collection, find.skip, find.limit = self._name, skip, limit_of(limit)
        query = AsyncLiveQuery(self._handle, find, self._model)
        await query._start(self._timeout)
        return query

    async def live_groups(
        self,
        group: Fields,
        filter: Fields | None = None,
        *,
        sort: Fields | None = None,
        limit: int | None = None,
        **options: Unpack[MatchOptions],
    ) -> AsyncLiveQuery[dict[str, Any]]:
        """Starts a live `$group` with counts, sums and averages. The ID of each document is its group's `_id`."""
        find = match_request(filter, sort, **options)
        find.collection, find.limit, find.want, find.group = self._name, limit_of(limit), wire.WANT_GROUPS, pack(group)
        query: AsyncLiveQuery[dict[str, Any]] = AsyncLiveQuery(self._handle, find, dict)
        await query._start(self._timeout)
        return query

    async def create_index(
        self,
        keys: IndexKeys | str,
        *,
        name: str = "",
        unique: bool = False,
        sparse: bool = False,
        partial: Fields | None = None,
        collation: Fields | None = None,
        expire_after: int | None = None,
        kind: str = "",
        options: Fields | None = None,
        wait: bool = True,
    ) -> str:
        """Creates an index and returns its name. Unless `wait` is false, it waits however long the build takes.

        `expire_after` makes it a TTL index. `kind` and `options` choose another kind, such as "2dsphere".
        """
        spec = wire.IndexSpec(name, index_fields(keys), sparse, pack_optional(partial), unique=unique, kind=kind)
        spec.collation, spec.options = pack_optional(collation), pack_optional(options)
        spec.expires, spec.expire_after = expire_after is not None, expire_after or 0
        await resolve(self._handle.get(), self._name, True, Retry(self._timeout))
        [info] = (await self._alter_index(wire.ALTER_CREATE_INDEX, spec)).indexes
        delay = 0.01
        while wait and info.building and not info.failed:
            await asyncio.sleep(delay := min(delay * 1.25, 1))
            current = [index for index in await self._indexes() if index.id == info.id]
            if not current:
                raise NotFoundError(f"the index {info.spec.name} was dropped during its build", Code.INDEX_NOT_FOUND)
            [info] = current
        if info.failed:
            code = Code.WRITE_REJECTED if " does not fit the index " in info.failed else Code.DUPLICATE_VALUE
            raise _from_code(code, f"the build of the index {info.spec.name} failed: {info.failed}")
        return info.spec.name

    async def drop_index(self, name: str) -> None:
        await self._alter_index(wire.ALTER_DROP_INDEX, wire.IndexSpec(name))

    async def list_indexes(self) -> list[Index]:
        return [load_index(info) for info in await self._indexes()]

    async def _alter_index(self, action: int, spec: wire.IndexSpec) -> wire.Descriptor:
        request = wire.AlterRequest(self._name, action, index=wire.IndexInfo(spec=spec))
        return await self._handle.alter(request, self._timeout)

    async def _indexes(self) -> list[wire.IndexInfo]:
        [reply] = await self._handle.read(wire.KIND_INDEXES, wire.IndexesRequest(self._name), self._timeout)
        return reply.indexes

    async def _write(self, write: Write, request_id: RequestId | None) -> WriteResult[T]:
        pending = PendingWrite(write._item, request_id or RequestId())
        await write_batch(self._handle.get(), self._name, [pending], False, Retry(self._timeout))
        result = self._result(pending)
        if isinstance(result, Error):
            raise result
        return result

    def _result(self, write: PendingWrite) -> WriteResult[T] | Error:
        done, key = write.outcome, write.item.id
        if not isinstance(done, wire.WriteResult):
            return done or _from_code(Code.NOT_ATTEMPTED, "an earlier write failed")
        document = None
        if done.doc is not None:
            found = wire.Document(key, done.version, done.created_at, done.time, body=done.doc)
            document = load_document(found, self._model)
        return WriteResult(decode_id(key), done.version, Timestamp(done.time), done.created, document)

    async def _query(self, request: wire.FindRequest) -> list[wire.FindPage]:
        if request.level != wire.LEVEL_STRICT:
            request.seen = self._handle.get().latest
        return await self._handle.read(wire.KIND_FIND, request, self._timeout)

    async def _write_where(self, where: wire.WriteWhere, request_id: RequestId | None) -> wire.SessionWriteReply:
        request = wire.SessionWriteRequest(collection=self._name, where=where)
        try:
            return await self._handle.write_once(request, request_id, self._timeout)
        except CollectionNotFoundError:
            if where.query.upsert:  # the cluster does not create collections implicitly
                raise
            return wire.SessionWriteReply()
