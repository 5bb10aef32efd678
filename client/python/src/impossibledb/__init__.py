"""The Python client of ImpossibleDB. `Client` blocks, and `AsyncClient` has the same methods for asyncio."""

from . import errors
from ._by_id import Delete, Insert, Put, Update, Write
from ._client import AsyncClient
from ._collection import AsyncCollection
from ._cursor import AsyncCursor
from ._documents import Document, WriteResult
from ._encryption import AsyncFieldEncryption, EncryptedFields, MasterKey
from ._feed import AsyncFeed, Change
from ._ids import new_id
from ._indexes import Index
from ._live import AsyncLiveQuery, Snapshot
from ._messages_gen import Code
from ._queries import MatchOptions, Page, ReadOptions, UpdateResult
from ._retry import RequestId
from ._streams import AppendResult, AsyncStreams, Event, NewEvent
from ._sync_gen import (
    Client,
    Collection,
    Cursor,
    Feed,
    FieldEncryption,
    LiveQuery,
    Streams,
    Transaction,
    TransactionCollection,
)
from ._transaction import AsyncTransaction, AsyncTransactionCollection
from ._types import Int64, NanoDatetime, ObjectId, Opaque, Timestamp

__all__ = [
    "AppendResult",
    "AsyncClient",
    "AsyncCollection",
    "AsyncCursor",
    "AsyncFeed",
    "AsyncFieldEncryption",
    "AsyncLiveQuery",
    "AsyncStreams",
    "AsyncTransaction",
    "AsyncTransactionCollection",
    "Change",
    "Client",
    "Code",
    "Collection",
    "Cursor",
    "Delete",
    "Document",
    "EncryptedFields",
    "Event",
    "Feed",
    "FieldEncryption",
    "Index",
    "Insert",
    "Int64",
    "LiveQuery",
    "MasterKey",
    "MatchOptions",
    "NanoDatetime",
    "NewEvent",
    "ObjectId",
    "Opaque",
    "Page",
    "Put",
    "ReadOptions",
    "RequestId",
    "Snapshot",
    "Streams",
    "Timestamp",
    "Transaction",
    "TransactionCollection",
    "Update",
    "UpdateResult",
    "Write",
    "WriteResult",
    "errors",
    "new_id",
]
