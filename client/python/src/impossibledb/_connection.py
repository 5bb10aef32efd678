"""One connection to a node, shared by many concurrent requests."""

from __future__ import annotations

import asyncio
import math
import struct
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast

from . import _codec
from . import _messages_gen as wire
from ._messages_gen import Code, Kind, Reply, Request
from .errors import Error, InternalError, LimitError, UnavailableError, _from_response

HEADER = struct.Struct(">IBBHIQ")  # length, kind, flags, reserved, timeout in milliseconds, request ID

_FLAG_MORE, _FLAG_ERROR = 2, 4
_MAX_FRAME = 20 << 20
# Responses to these IDs only show that the node is alive. Requests are numbered above both.
_PING_ID, _SIGN_OF_LIFE_ID = 1, 131071
# The node's timeout ends up to this many seconds earlier, so that its "no effect" arrives in time.
RESPONSE_MARGIN = 0.1


def frame(kind: int, request_id: int, body: bytes = b"", timeout_millis: int = 0) -> bytes:
    return HEADER.pack(HEADER.size - 4 + len(body), kind, 0, 0, timeout_millis, request_id) + body


@dataclass(slots=True)
class _Call:
    kind: int
    body: bytes
    deadline: float
    future: asyncio.Future[list[bytes]]
    pages: list[bytes]


class Connection(asyncio.Protocol):
    """Multiplexes requests. One without a response fails with 600 if it was sent, and otherwise with 5xx.

    A request has no task or timer of its own: one timer ends those that are late, and detects a silent node.
    """

    def __init__(self, address: str, silence: float) -> None:
        self.address = address
        self.hello = wire.HelloReply(max_frame=_MAX_FRAME, max_in_flight=1)
        self.closed = False
        self.on_close: list[Callable[[], object]] = []
        self._silence = silence
        self._loop = asyncio.get_running_loop()
        self._input = bytearray()
        self._queued: deque[_Call] = deque()
        self._sent: dict[int, _Call] = {}
        self._control: list[bytes] = []  # pings and cancellations, which do not count as in flight
        self._last_id = _SIGN_OF_LIFE_ID
        self._flush_scheduled = False
        self._paused = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self._heard_at = 0.0
        self._pinged_at = 0.0  # 0: no ping is outstanding
        self._unsent_bytes = 0

    async def request(self, kind: Kind[Request, Reply], message: Request, deadline: float) -> list[Reply]:
        """Returns the pages of the response. The deadline is in the event loop's time."""
        body = _codec.encode(message)
        if HEADER.size + len(body) > self.hello.max_frame:
            problem = f"the request has {len(body)} bytes, the limit is {self.hello.max_frame}"
            raise LimitError(problem, Code.FRAME_TOO_LARGE)
        if self.closed:
            raise UnavailableError(f"{self.address}: the connection is closed", Code.UNAVAILABLE)
        call = _Call(kind.number, body, deadline, self._loop.create_future(), [])
        if not self._sent and not self._queued:
            self._heard_at = self._loop.time()
        self._queued.append(call)
        self._schedule_flush()
        self._check_by(min(deadline, self._heard_at + self._silence))
        try:
            pages = await call.future
        except asyncio.CancelledError:
            self._check_by(0)  # tells the node
            raise
        if kind.reply is wire.Empty:
            return []
        try:
            return [_codec.decode(kind.reply, page) for page in [page for page in pages if page] or [b""]]
        except ValueError as error:
            raise InternalError(f"{self.address}: unreadable response: {error}", Code.INTERNAL) from error

    def notify(self, kind: Kind[Request, wire.Empty], message: Request) -> None:
        """Sends a request whose response does not matter."""
        if not self.closed:
            future: asyncio.Future[list[bytes]] = self._loop.create_future()
            future.add_done_callback(lambda done: done.exception())
            self._queued.append(_Call(kind.number, _codec.encode(message), math.inf, future, []))
            self._schedule_flush()

    def close(self, reason: str, response: wire.Error | None = None) -> None:
        """Fails all requests. A node that rejects the connection with `response` has started none of them."""
        if self.closed:
            return
        self.closed = True
        self._transport.abort()
        if self._timer:
            self._timer.cancel()
        for call in self._sent.values():
            lost = UnavailableError(f"{self.address}: {reason}", Code.OUTCOME_UNKNOWN)
            _fail(call, _from_response(response) if response else lost)
        for call in self._queued:
            _fail(call, UnavailableError(f"{self.address}: {reason}", Code.UNAVAILABLE))
        self._sent.clear()
        self._queued.clear()
        for callback in self.on_close:
            callback()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self.close(str(exc or "the node closed the connection"))

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._schedule_flush()

    def data_received(self, data: bytes) -> None:
        self._heard_at, self._pinged_at = self._loop.time(), 0
        buffer, start = self._input, 0
        buffer += data
        while len(buffer) - start >= HEADER.size:
            length, _, flags, _, _, request_id = HEADER.unpack_from(buffer, start)
            end = start + 4 + length
            try:
                if not HEADER.size <= 4 + length <= _MAX_FRAME or not flags & 1:
                    raise ValueError("this is not idb's native protocol")
                if end > len(buffer):
                    break
                self._receive(request_id, flags, bytes(buffer[start + HEADER.size : end]))
            except ValueError as error:
                self.close(f"unreadable response: {error}")
                return
            start = end
        del buffer[:start]
        if self._queued:
            self._schedule_flush()

    def _receive(self, request_id: int, flags: int, body: bytes) -> None:
        error = _codec.decode(wire.Error, body) if flags & _FLAG_ERROR else None
        if error and request_id == 0:
            nothing_started = error.code == Code.SHUTTING_DOWN or not self.hello.version
            self.close(error.message, error if nothing_started else None)
            return
        call = self._sent.get(request_id) if flags & _FLAG_MORE else self._sent.pop(request_id, None)
        if call is None or call.future.done():
            return
        if error:
            call.future.set_exception(_from_response(error))
            return
        call.pages.append(body)
        if not flags & _FLAG_MORE:
            call.future.set_result(call.pages)

    def _schedule_flush(self) -> None:
        if not self._flush_scheduled:
            self._flush_scheduled = True
            self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        """Writes the frames of one turn of the event loop at once."""
        self._flush_scheduled = False
        frames, self._control = self._control, []
        now = self._loop.time()
        while self._queued and not self._paused and len(self._sent) < self.hello.max_in_flight:
            call = self._queued.popleft()
            if call.future.done():
                continue
            self._last_id += 1
            self._sent[self._last_id] = call
            frames.append(frame(call.kind, self._last_id, call.body, _timeout_millis(call.deadline - now)))
            call.body = b""
        if frames and not self.closed:
            self._transport.write(b"".join(frames))

    def _check_by(self, when: float) -> None:
        if when < self._timer_at and not self.closed:
            if self._timer:
                self._timer.cancel()
            self._timer, self._timer_at = self._loop.call_at(when, self._check), when

    def _check(self) -> None:
        self._timer, self._timer_at = None, math.inf
        now = self._loop.time()
        for call in self._queued:
            if call.deadline <= now:
                _fail(call, UnavailableError(f"{self.address}: too many requests are waiting", Code.TIMEOUT))
        self._queued = deque(call for call in self._queued if not call.future.done())
        for request_id, call in self._sent.items():
            if call.deadline <= now:
                _fail(call, UnavailableError(f"{self.address}: no response in time", Code.OUTCOME_UNKNOWN))
            if call.future.done() and call.kind != wire.KIND_CANCEL.number:
                # The request stays in flight until the node responds to it.
                call.kind, call.deadline = wire.KIND_CANCEL.number, math.inf
                self._control.append(frame(call.kind, request_id))
        if self._sent or self._queued:
            self._check_silence(now)
            self._check_by(min((call.deadline for call in (*self._sent.values(), *self._queued)), default=math.inf))
            self._schedule_flush()

    def _check_silence(self, now: float) -> None:
        unsent = self._transport.get_write_buffer_size()
        if unsent != self._unsent_bytes:  # a ping would wait behind a large request
            self._unsent_bytes, self._heard_at, self._pinged_at = unsent, now, 0
        if now >= (self._pinged_at or self._heard_at) + self._silence:
            if self._pinged_at:
                self.close(f"the node has been silent for {now - self._heard_at:.1f} s")
                return
            self._pinged_at = now
            if self.hello.version:
                self._control.append(frame(wire.KIND_PING.number, _PING_ID))
        self._check_by((self._pinged_at or self._heard_at) + self._silence)


def _fail(call: _Call, error: Error) -> None:
    if not call.future.done():
        call.future.set_exception(error)


def _timeout_millis(seconds: float) -> int:
    if seconds >= 2**32 / 1000:
        return 0
    return max(1, int((seconds - min(RESPONSE_MARGIN, seconds / 10)) * 1000))
