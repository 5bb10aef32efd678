"""What writes return."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Generic

from ._documents import Document, T
from ._types import Timestamp


@dataclass(frozen=True)
class WriteResult(Generic[T]):
    """The result of a write by ID."""

    id: Any
    version: int
    #: The commit timestamp, for `at` and `not_before`.
    timestamp: Timestamp
    #: The document did not exist before.
    created: bool
    #: The document as written, with `return_document`.
    document: Document[T] | None


@dataclass(frozen=True)
class UpdateResult:
    """The result of a write by filter. `modified` also counts deleted documents."""

    matched: int
    modified: int
    upserted_id: Any
    #: The commit timestamp; 0 in a transaction.
    timestamp: Timestamp
