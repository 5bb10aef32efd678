"""Reads and writes by ID, in which every item has its own result and is retried on its own."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import _messages_gen as wire
from ._cluster import Cluster
from ._documents import Fields, dump_document
from ._ids import Key, encode_id
from ._messages_gen import Code
from ._retry import DECISIVE, RequestId, Retry, is_transient
from ._values import Raw, pack, pack_optional
from .errors import CollectionNotFoundError, Error, InternalError, InvalidRequestError, UnavailableError, _from_response

#: Update operators, or a pipeline.
Operators = Fields | Sequence[Fields]

_BATCH_ITEMS = 2000
_BATCH_BYTES = 4 << 20
_MAX_REBINDS = 16
_CREATES = (wire.OP_PUT, wire.OP_INSERT, wire.OP_UPSERT)
_ABSENT = (Code.NOT_FOUND, Code.COLLECTION_NOT_FOUND, Code.VERSION_NOT_FOUND)


class Write:
    """An encoded write for `bulk_write`."""

    __slots__ = ("_item",)

    def __init__(self, op: int, key: Key, body: Raw | None, if_version: int | None) -> None:
        if if_version is not None and if_version < 1:
            raise InvalidRequestError("if_version starts at 1 (use insert for a new document)", Code.BAD_REQUEST)
        self._item = wire.WriteItem(op=op, id=key, body=body, if_version=if_version or 0)


class Put(Write):
    """Creates or replaces a document."""

    def __init__(self, id: object, document: object, *, if_version: int | None = None) -> None:
        if id is None:
            raise InvalidRequestError("put needs an ID (insert generates one)", Code.BAD_ID)
        super().__init__(wire.OP_PUT, *dump_document(id, document), if_version)


class Insert(Write):
    """Creates a document. Its ID is `id`, its `_id`, or a generated one."""

    def __init__(self, document: object, *, id: object = None) -> None:
        super().__init__(wire.OP_INSERT, *dump_document(id, document), None)


class Update(Write):
    """Applies update operators. With `upsert`, a missing document starts empty."""

    def __init__(
        self,
        id: object,
        update: Operators,
        *,
        upsert: bool = False,
        if_version: int | None = None,
        array_filters: Sequence[Fields] | None = None,
    ) -> None:
        super().__init__(wire.OP_UPSERT if upsert else wire.OP_UPDATE, encode_id(id), Raw(pack(update)), if_version)
        self._item.array_filters = pack_optional(array_filters)


class Delete(Write):
    """Deletes a document."""

    def __init__(self, id: object, *, if_version: int | None = None) -> None:
        super().__init__(wire.OP_DELETE, encode_id(id), None, if_version)


@dataclass(slots=True)
class PendingWrite:
    item: wire.WriteItem
    id: RequestId = field(default_factory=RequestId)
    outcome: wire.WriteResult | Error | None = None


def batches(writes: list[PendingWrite]) -> Iterator[list[PendingWrite]]:
    batch: list[PendingWrite] = []
    size = 0
    for write in writes:
        cost = len(write.item.body or b"") + len(write.item.id)
        if batch and (len(batch) == _BATCH_ITEMS or size + cost > _BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(write)
        size += cost
    if batch:
        yield batch


async def write_batch(cluster: Cluster, name: str, writes: list[PendingWrite], ordered: bool, retry: Retry) -> None:
    """Gives every write its outcome."""
    # All attempts name the collection by its number: a new one of the same name would not know the request IDs.
    number = writes[0].id._collection if writes[0].id.in_doubt or writes[0].id._applied else 0
    rebinds = 0
    try:
        while writes:
            connection, group = await cluster.route(name, writes[0].item.id if len(writes) == 1 else None, retry)
            if not number:
                info = cluster.collections.get(name) if not rebinds else None
                creates = info is None and any(write.item.op in _CREATES for write in writes)
                number = (info or await resolve(cluster, name, creates, retry)).id
            now = cluster.now()
            for write in writes:
                write.id._begin(now)
                write.id._collection, write.item.request_id = number, write.id._wire
            items = [write.item for write in writes]
            direct = group is not None
            request = wire.WriteRequest(name, cluster.epoch if direct else 0, direct, ordered, items, number)
            outcomes: list[wire.WriteResult | Error]
            try:
                deadline = cluster.attempt_deadline(retry, sum(len(item.body or b"") for item in items))
                [reply] = await connection.request(wire.KIND_WRITE, request, deadline)
                _check_count(reply.results, items)
                cluster.observe(reply.now)
                outcomes = [_from_response(result.error) if result.error else result for result in reply.results]
            except Error as error:
                outcomes = [error] * len(writes)
            cause = _settle(writes, outcomes, ordered, may_rebind=rebinds < _MAX_REBINDS)
            writes = [write for write in writes if write.outcome is None]
            if isinstance(cause, CollectionNotFoundError):
                number, rebinds = 0, rebinds + 1
            elif cause:
                await cluster.recover(retry, connection, cause, group)
    except Error as error:
        for write in writes:
            write.outcome = write.id._report(error)


def _settle(
    writes: list[PendingWrite], outcomes: list[wire.WriteResult | Error], ordered: bool, may_rebind: bool
) -> Error | None:
    """Records the final outcomes of an attempt. Returns why the other writes need another one."""
    cause: Error | None = None
    decisive = DECISIVE
    for write, outcome in zip(writes, outcomes, strict=True):
        if not isinstance(outcome, Error):
            write.outcome = outcome
            write.id._succeed()
            continue
        if ordered and cause and outcome.code == Code.NOT_ATTEMPTED:
            outcome = UnavailableError(str(outcome), Code.UNAVAILABLE)  # it follows the write that is sent again
        write.outcome = write.id._settle(outcome, decisive)
        if write.outcome and write.id.in_doubt:
            decisive = DECISIVE - {Code.NOT_ATTEMPTED}  # an earlier attempt may have passed this write
            may_rebind = may_rebind and not ordered
        if isinstance(write.outcome, CollectionNotFoundError) and may_rebind:
            write.outcome = None
        if write.outcome is None:
            cause = cause or outcome
    if isinstance(cause, CollectionNotFoundError) and any(w.outcome is None and w.id.in_doubt for w in writes):
        return UnavailableError(str(cause), Code.UNAVAILABLE)  # a write in doubt must keep its collection
    return cause


async def resolve(cluster: Cluster, name: str, create: bool, retry: Retry) -> wire.CollectionInfo:
    """Looks a collection up, and with `create` makes it as a first write does."""
    try:
        [info] = await cluster.request(wire.KIND_COLLECTION, wire.CollectionRequest(name), retry)
    except CollectionNotFoundError:
        if not create:
            raise
        # The creation is idempotent, so it can be retried like a read.
        request = wire.CreateCollectionRequest(name, request_id=cluster.request_id(), implicit=True)
        [info] = await cluster.request(wire.KIND_CREATE_COLLECTION, request, retry)
    cluster.collections[name] = info
    return info


async def get_batch(cluster: Cluster, request: wire.GetRequest, retry: Retry) -> list[wire.Document | None]:
    """Returns a document or None for each ID of the request."""
    keys = request.ids
    found: list[wire.Document | None] = [None] * len(keys)
    pending = list(range(len(keys)))
    while pending:
        batch, pending = pending[:_BATCH_ITEMS], pending[_BATCH_ITEMS:]
        request.ids = [keys[index] for index in batch]
        # A node waits for a time in the near future only if the request is not direct.
        only = keys[0] if len(keys) == 1 and not request.at_time else None
        connection, group = await cluster.route(request.collection, only, retry)
        request.direct = group is not None
        request.epoch = cluster.epoch if request.direct else 0
        errors: list[tuple[int, Error]] = []
        try:
            [reply] = await connection.request(wire.KIND_GET, request, cluster.attempt_deadline(retry))
            _check_count(reply.results, batch)
            for index, result in zip(batch, reply.results, strict=True):
                if result.error:
                    errors.append((index, _from_response(result.error)))
                else:
                    found[index] = result.doc
        except Error as error:
            errors = [(index, error) for index in batch]
        errors = [(index, error) for index, error in errors if error.code not in _ABSENT]
        for index, cause in errors:
            # A document that did not fit into the response gets another one.
            if not is_transient(cause) and not (cause.code == Code.FRAME_TOO_LARGE and cause._response):
                raise cause
            pending.append(index)
        if len(errors) == len(batch):
            await cluster.recover(retry, connection, errors[0][1], group)
    return found


def _check_count(results: Sequence[Any], items: Sequence[Any]) -> None:
    if len(results) != len(items):
        raise InternalError(f"the response has {len(results)} results for {len(items)} items", Code.INTERNAL)
