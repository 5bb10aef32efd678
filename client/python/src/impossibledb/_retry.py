"""The retry rules of docs/protocol.md, "Writes and retries"."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Set
from typing import TYPE_CHECKING

from . import _messages_gen as wire
from ._connection import RESPONSE_MARGIN
from ._messages_gen import Code
from .errors import Error, OutcomeUnknownError, UnavailableError

if TYPE_CHECKING:
    from ._connection import Connection

# These errors also hold for an earlier attempt without a response. Every attempt meets the first group,
# and the log decides the second under the request ID.
INVALID = frozenset({100, 102, 103, 104, 105, 106, 108, 109, 110, 111, 120, 400, 401, 403})
DECISIVE = INVALID | {200, 202, 203, 204, 220, 300, 301, 302, 303, 305, 306, 307, 308, 309, 310, 312, 316, 330, 331}
DECISIVE |= {230, 231, 317, 318}  # of plugins

_MAX_FAULTS = 3
_MAX_RENEWALS = 3


def is_transient(error: Error) -> bool:
    """Reports whether another attempt may succeed."""
    if error.code in (Code.WRONG_CLUSTER, Code.OUTCOME_EXPIRED):
        return False
    return error.code >= 500 or error.code in (Code.TOO_MANY_REQUESTS, Code.TOO_MANY_CONNS)


class RequestId:
    """The identity of one write, which all its attempts share. It is valid for 15 minutes after the first.

    Pass the same object to a repeated call, and the write applies at most once.
    """

    __slots__ = ("_applied", "_collection", "_inserted", "_renewals", "_was_in_doubt", "_wire", "in_doubt")

    def __init__(self) -> None:
        #: An attempt may have been applied, and its result is not known.
        self.in_doubt = False
        self._applied = False  # an earlier call has succeeded, so a repeated one starts in doubt
        self._was_in_doubt = False
        self._wire = wire.RequestID(0, os.urandom(16))
        self._collection = 0  # the number that the attempts were sent to
        self._inserted: str | bytes = ""  # the ID of the document
        self._renewals = 0

    def _begin(self, now: int) -> None:
        """Marks an attempt. The doubt comes first, so that it remains if the caller is cancelled."""
        self._wire.time = self._wire.time or now
        self._was_in_doubt, self.in_doubt = self.in_doubt or self._applied, True

    def _succeed(self) -> None:
        self._applied, self.in_doubt = True, False

    def _settle(self, error: Error, decisive: Set[int]) -> Error | None:
        """Takes the failure of an attempt. Returns the error to report, or None to try again."""
        if error.code != Code.OUTCOME_UNKNOWN and error.code < Code.INTERNAL:
            self.in_doubt = self._was_in_doubt and error.code not in decisive
        if error.code == Code.OUTCOME_EXPIRED and not self.in_doubt and self._renewals < _MAX_RENEWALS:
            self._renewals += 1
            self._wire.time, self._wire.random = error._response.now if error._response else 0, os.urandom(16)
            return None
        return None if is_transient(error) else self._report(error)

    def _report(self, error: Error) -> Error:
        """Returns the error of a write that ends without a result."""
        if not self.in_doubt:
            return error
        unknown = OutcomeUnknownError(f"the write may have been applied: {error}", Code.OUTCOME_UNKNOWN)
        unknown.request_id, unknown.__cause__ = self, error
        return unknown


class Retry:
    """The deadline and the backoff of one operation."""

    __slots__ = ("_faults", "_timeout", "attempts", "deadline", "failed")

    def __init__(self, timeout: float) -> None:
        self.deadline = asyncio.get_running_loop().time() + timeout
        self.attempts = 0  # that have failed
        self.failed: Connection | None = None  # to avoid in the next attempt
        self._timeout = timeout
        self._faults = 0

    async def pause(self, error: Error) -> None:
        """Waits before the next attempt, or raises if there should be none."""
        self.attempts += 1
        self._faults += error.code >= Code.INTERNAL
        if self._faults >= _MAX_FAULTS:
            raise error
        delay = random.uniform(0.5, 1) * min(0.001 * 2 ** min(self.attempts, 8), 0.2)
        if error._response:
            delay = max(delay, min(error._response.retry_after_millis / 1000, 1))
        # An attempt that is in flight at the deadline would turn "no effect" into "unknown".
        if asyncio.get_running_loop().time() + delay >= self.deadline - min(RESPONSE_MARGIN, self._timeout / 10):
            raise self.timed_out(error)
        await asyncio.sleep(delay)

    def timed_out(self, cause: Error) -> Error:
        code = cause.code if 300 <= cause.code < 600 else Code.UNAVAILABLE
        error_type = type(cause) if code == cause.code else UnavailableError
        error = error_type(f"gave up after {self._timeout:g} s: {cause}", code)
        error.__cause__ = cause
        return error
