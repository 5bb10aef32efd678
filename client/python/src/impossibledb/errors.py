"""The exceptions of this package. Each has one of the codes of docs/errors.md."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._messages_gen import Code

if TYPE_CHECKING:
    from . import _messages_gen as wire
    from ._documents import WriteResult
    from ._retry import RequestId


class Error(Exception):
    """The base class. Unless `outcome_unknown` is set, the operation had no effect, or in a bulk the failed writes."""

    outcome_unknown = False
    #: The server's response, if the error is one.
    _response: wire.Error | None = None

    def __init__(self, message: str, code: int = 0) -> None:
        super().__init__(message)
        self.code = code


class ConfigurationError(Error, ValueError):
    """The URL, an option or a certificate is wrong, or the client is closed."""


class InvalidRequestError(Error):
    """The request is invalid, and would fail again."""


class AuthenticationError(Error):
    """The login failed, or the node requires one."""


class PermissionDeniedError(Error):
    """The user lacks a permission."""


class NotFoundError(Error):
    """The document, version or index does not exist."""


class CollectionNotFoundError(NotFoundError):
    """The collection does not exist."""


class HistoryExpiredError(Error):
    """The requested versions are past the retention period."""


class ConflictError(Error):
    """The write conflicts with stored data."""


class VersionConflictError(ConflictError):
    """The document or stream has another version than the write expected."""

    @property
    def version(self) -> int:
        """The current version."""
        return self._response.version if self._response else 0


class AlreadyExistsError(ConflictError):
    """The document, collection or index exists."""


class DuplicateValueError(ConflictError):
    """Another document has the value of a unique field."""


@dataclass(frozen=True)
class Violation:
    """A rule of a schema that a document fails."""

    path: str
    rule: str
    message: str


class WriteRejectedError(ConflictError):
    """The collection's schema or another of its rules rejected the document."""

    @property
    def violations(self) -> list[Violation]:
        validation = self._response.validation if self._response else None
        return [Violation(v.path, v.rule, v.message) for v in validation.violations] if validation else []


class TransactionConflictError(ConflictError):
    """The transaction conflicted, timed out or lost its node. Run it again, as `transact` does."""


class LimitError(Error):
    """The request exceeds a limit."""


class UnavailableError(Error):
    """No node could serve the request in time. It had no effect."""


class InternalError(Error):
    """A server fault, or an unreadable response."""


class OutcomeUnknownError(Error):
    """The write may have been applied, or may still be. Repeat it with `request_id` to find out."""

    outcome_unknown = True
    request_id: RequestId | None = None


class BulkWriteError(Error):
    """Some writes of a bulk failed. The code is that of the first."""

    #: The result or the error of each write, in order.
    results: Sequence[WriteResult[Any] | Error] = ()


_BY_CODE: dict[int, type[Error]] = {
    Code.NOT_TRUSTED: AuthenticationError,
    Code.NOT_LOGGED_IN: AuthenticationError,
    Code.NOT_ALLOWED: PermissionDeniedError,
    Code.COLLECTION_NOT_FOUND: CollectionNotFoundError,
    Code.HISTORY_EXPIRED: HistoryExpiredError,
    Code.VERSION_CONFLICT: VersionConflictError,
    Code.ALREADY_EXISTS: AlreadyExistsError,
    Code.COLLECTION_EXISTS: AlreadyExistsError,
    Code.INDEX_EXISTS: AlreadyExistsError,
    Code.DUPLICATE_VALUE: DuplicateValueError,
    Code.WRITE_REJECTED: WriteRejectedError,
    Code.TXN_CONFLICT: TransactionConflictError,
    Code.TXN_ABORTED: TransactionConflictError,
    Code.WRONG_CLUSTER: ConfigurationError,
}

# An attempt with 6xx is only unavailable. The retry logic decides whether the operation's outcome is unknown.
_BY_CLASS: dict[int, type[Error]] = {
    1: InvalidRequestError,
    2: NotFoundError,
    3: ConflictError,
    4: LimitError,
    5: UnavailableError,
    6: UnavailableError,
}


def _from_code(code: int, message: str) -> Error:
    error_type = _BY_CODE.get(code) or _BY_CLASS.get(code // 100, InternalError)
    return error_type(message, code)


def _from_response(response: wire.Error) -> Error:
    # The server's advice names the options of the command line and of Go.
    message, advice, _ = response.message.partition("(CLI: IDB_USER ")
    if advice:
        message += "(call client.login(), or pass the client a token, or a user and password)"
    error = _from_code(response.code, message.replace("raise TxTimeout", "raise its timeout"))
    error._response = response
    return error
