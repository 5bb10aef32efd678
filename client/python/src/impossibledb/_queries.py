"""The queries and writes by filter that a collection has both inside and outside a transaction."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, Literal, TypedDict

from . import _messages_gen as wire
from ._by_id import Operators
from ._cursor import AsyncCursor
from ._documents import Document, Fields, T, check_model, load_document
from ._ids import decode_id
from ._messages_gen import Code
from ._retry import RequestId
from ._types import Timestamp
from ._values import pack, pack_optional, pack_query, unpack
from .errors import CollectionNotFoundError, InvalidRequestError

if TYPE_CHECKING:
    from typing_extensions import Unpack

#: A timestamp, its decimal text, or a date with a time zone.
Moment = int | str | datetime

_BATCH_SIZE = 1000
_RETURN_OLD, _RETURN_NEW = 1, 2
_DROPPED = 175  # MongoDB's code: the collection existed at the read timestamp, so it was not empty


class MatchOptions(TypedDict, total=False):
    """The options of everything that has a filter."""

    #: MongoDB's rules for comparing strings.
    collation: Fields | None
    #: Variables for `$$name`.
    let: Fields | None
    #: The name of the index to use.
    hint: str
    #: Only IDs with this prefix.
    prefix: str


class ReadOptions(MatchOptions, total=False):
    """The options of a query. A transaction rejects those that choose a snapshot."""

    #: Read in the past.
    at: Moment | None
    #: The read level. "stale" needs `max_staleness`.
    level: Literal["strict", "snapshot", "stale"]
    #: In seconds. It implies the level "stale".
    max_staleness: float | None
    #: The commit timestamp of a write that the result must include.
    not_before: Moment | None


@dataclass(frozen=True)
class Page(Generic[T]):
    """A part of a query's result."""

    documents: list[Document[T]]
    #: Continues the query in the same snapshot, in any process. It is None after the last page.
    cursor: bytes | None


@dataclass(frozen=True)
class UpdateResult:
    """The result of a write by filter. `modified` also counts deleted documents."""

    matched: int
    modified: int
    upserted_id: Any
    #: The commit timestamp; 0 in a transaction.
    timestamp: Timestamp


def timestamp_of(moment: Moment | None) -> int:
    if moment is None:
        return 0
    try:
        timestamp = Timestamp.from_datetime(moment) if isinstance(moment, datetime) else int(moment)
    except (TypeError, ValueError):
        timestamp = -1
    if not 0 <= timestamp < 2**64:
        message = f"{moment!r} is not a timestamp or a date with a time zone (after 1970)"
        raise InvalidRequestError(message, Code.BAD_REQUEST)
    return int(timestamp)


def limit_of(limit: int | None) -> int:
    if limit is not None and limit < 1:
        raise InvalidRequestError(f"a limit or size must be at least 1, not {limit}", Code.BAD_REQUEST)
    return limit or 0


def match_request(
    filter: Fields | None,
    sort: Fields | None = None,
    projection: Fields | None = None,
    *,
    collation: Fields | None = None,
    let: Fields | None = None,
    hint: str = "",
    prefix: str = "",
) -> wire.FindRequest:
    return wire.FindRequest(
        filter=pack_query(filter),
        sort=pack_optional(sort),
        fields=pack_optional(projection),
        collation=pack_optional(collation),
        let=pack_optional(let),
        hint=hint,
        prefix=prefix,
    )


class AsyncQueries(Generic[T]):
    """Filters, sorts, projections and updates are MongoDB's."""

    def __init__(self, name: str, model: type[T]) -> None:
        check_model(model)
        self._name = name
        self._model = model

    @property
    def name(self) -> str:
        return self._name

    def find(
        self,
        filter: Fields | None = None,
        *,
        sort: Fields | None = None,
        projection: Fields | None = None,
        skip: int = 0,
        limit: int | None = None,
        batch_size: int | None = None,
        **options: Unpack[ReadOptions],
    ) -> AsyncCursor[Document[T]]:
        """Returns the matching documents of one snapshot, by default in ID order."""
        request = self._read_request(filter, sort, projection, **options)
        request.skip, request.limit, request.max_docs = skip, limit_of(limit), limit_of(batch_size)
        if not sort:  # each batch of a sorted query reads all matches, so the servers choose its size
            request.max_docs = request.max_docs or _BATCH_SIZE
        if limit is None:
            request.reader = "idb-python"  # keeps the snapshot beyond the retention period

        async def fetch() -> tuple[list[Document[T]], int, bool]:
            documents, last = await self._documents(request)
            request.cursor = last.cursor
            if limit is not None:
                request.limit -= len(documents)
            return documents, last.time, bool(last.cursor) and (limit is None or request.limit > 0)

        return AsyncCursor(fetch)

    async def find_one(
        self,
        filter: Fields | None = None,
        *,
        sort: Fields | None = None,
        projection: Fields | None = None,
        **options: Unpack[ReadOptions],
    ) -> Document[T] | None:
        """Returns the first matching document."""
        return await anext(self.find(filter, sort=sort, projection=projection, limit=1, **options), None)

    async def find_page(
        self,
        filter: Fields | None = None,
        *,
        size: int,
        cursor: bytes | None = None,
        sort: Fields | None = None,
        projection: Fields | None = None,
        **options: Unpack[ReadOptions],
    ) -> Page[T]:
        """Returns up to `size` documents. For more, repeat the query with the page's cursor."""
        request = self._read_request(filter, sort, projection, **options)
        request.max_docs, request.cursor = limit_of(size), cursor or b""
        documents, last = await self._documents(request)
        return Page(documents, last.cursor or None)

    async def count(self, filter: Fields | None = None, **options: Unpack[ReadOptions]) -> int:
        """Returns the number of matching documents."""
        request = self._read_request(filter, **options)
        request.want, request.no_cursor = wire.WANT_COUNT, True
        return (await self._pages(request))[-1].count

    async def distinct(self, field: str, filter: Fields | None = None, **options: Unpack[ReadOptions]) -> list[Any]:
        """Returns the sorted values that a field has in the matching documents."""
        request = self._read_request(filter, **options)
        request.want, request.field, request.no_cursor = wire.WANT_DISTINCT, field, True
        return [value for page in await self._pages(request) if page.values for value in unpack(page.values)]

    async def update_many(
        self,
        filter: Fields,
        update: Operators,
        *,
        upsert: bool = False,
        array_filters: Sequence[Fields] | None = None,
        request_id: RequestId | None = None,
        **options: Unpack[MatchOptions],
    ) -> UpdateResult:
        """Updates the matching documents atomically: at most 100,000."""
        query = _with_update(match_request(filter, **options), update, upsert, array_filters)
        return await self._write_many(wire.WriteWhere(query), request_id)

    async def delete_many(
        self, filter: Fields, *, request_id: RequestId | None = None, **options: Unpack[MatchOptions]
    ) -> UpdateResult:
        """Deletes the matching documents atomically: at most 100,000."""
        return await self._write_many(wire.WriteWhere(match_request(filter, **options), delete=True), request_id)

    async def find_one_and_update(
        self,
        filter: Fields,
        update: Operators,
        *,
        sort: Fields | None = None,
        upsert: bool = False,
        array_filters: Sequence[Fields] | None = None,
        return_new: bool = False,
        request_id: RequestId | None = None,
        **options: Unpack[MatchOptions],
    ) -> Document[T] | None:
        """Updates the first matching document, and returns its old version, or with `return_new` its new one."""
        query = _with_update(match_request(filter, sort, **options), update, upsert, array_filters)
        where = wire.WriteWhere(query, return_=_RETURN_NEW if return_new else _RETURN_OLD)
        reply = await self._write_where(where, request_id)
        return load_document(reply.doc, self._model) if reply.doc else None

    async def find_one_and_delete(
        self,
        filter: Fields,
        *,
        sort: Fields | None = None,
        request_id: RequestId | None = None,
        **options: Unpack[MatchOptions],
    ) -> Document[T] | None:
        """Deletes the first matching document, and returns it."""
        where = wire.WriteWhere(match_request(filter, sort, **options), delete=True, return_=_RETURN_OLD)
        reply = await self._write_where(where, request_id)
        return load_document(reply.doc, self._model) if reply.doc else None

    def _read_request(
        self,
        filter: Fields | None,
        sort: Fields | None = None,
        projection: Fields | None = None,
        *,
        at: Moment | None = None,
        level: str | None = None,
        max_staleness: float | None = None,
        not_before: Moment | None = None,
        **options: Unpack[MatchOptions],
    ) -> wire.FindRequest:
        levels = {"strict": wire.LEVEL_STRICT, "snapshot": wire.LEVEL_SNAPSHOT, "stale": wire.LEVEL_STALE}
        level = level or ("strict" if max_staleness is None else "stale")
        if level not in levels or (level == "stale") != (max_staleness is not None):
            raise InvalidRequestError("level is strict, snapshot, or stale with max_staleness", Code.BAD_REQUEST)
        request = match_request(filter, sort, projection, **options)
        request.collection, request.at_time, request.level = self._name, timestamp_of(at), levels[level]
        request.max_stale = int((max_staleness or 0) * 1e6)
        bound = timestamp_of(not_before)
        if request.at_time and bound:
            raise InvalidRequestError("give either at or not_before", Code.BAD_REQUEST)
        if level != "strict":  # a strict read includes every acknowledged write
            request.not_before = bound
        return request

    async def _pages(self, request: wire.FindRequest) -> list[wire.FindPage]:
        try:
            return await self._query(request)
        except CollectionNotFoundError as error:
            if request.cursor or (error._response and error._response.mongo == _DROPPED):
                raise
            return [wire.FindPage()]

    async def _documents(self, request: wire.FindRequest) -> tuple[list[Document[T]], wire.FindPage]:
        pages = await self._pages(request)
        return [load_document(found, self._model, page.shown) for page in pages for found in page.docs], pages[-1]

    async def _write_many(self, where: wire.WriteWhere, request_id: RequestId | None) -> UpdateResult:
        if not where.query.filter:
            raise InvalidRequestError("the filter is None (use {} for all documents)", Code.BAD_QUERY)
        reply = await self._write_where(where, request_id)
        upserted_id = decode_id(reply.upserted_id) if reply.upserted_id else None
        return UpdateResult(reply.matched, reply.modified, upserted_id, Timestamp(reply.time))

    async def _query(self, request: wire.FindRequest) -> list[wire.FindPage]:
        raise NotImplementedError

    async def _write_where(self, where: wire.WriteWhere, request_id: RequestId | None) -> wire.SessionWriteReply:
        raise NotImplementedError


def _with_update(
    query: wire.FindRequest, update: Operators, upsert: bool, array_filters: Sequence[Fields] | None
) -> wire.FindRequest:
    query.update, query.upsert, query.array_filters = pack(update), upsert, pack_optional(array_filters)
    return query
