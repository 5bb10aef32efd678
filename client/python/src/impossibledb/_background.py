"""The event loop on which the synchronous clients of a process run the asyncio ones."""

from __future__ import annotations

import asyncio
import os
import selectors
import threading
from collections import deque
from collections.abc import Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


class _Call:
    """A coroutine that a thread waits for. It is lighter than a concurrent.futures.Future."""

    __slots__ = ("coroutine", "done", "task")

    def __init__(self, coroutine: Coroutine[Any, Any, Any]) -> None:
        self.coroutine = coroutine
        self.task: asyncio.Task[Any] | None = None
        self.done = threading.Lock()
        self.done.acquire()

    def finish(self, task: object) -> None:
        self.done.release()


class _Background:
    def __init__(self) -> None:
        # A forked child would share the kernel state of epoll and kqueue with its parent. poll has none.
        selector = getattr(selectors, "PollSelector", selectors.SelectSelector)()
        self._loop = asyncio.SelectorEventLoop(selector)
        self._calls: deque[_Call] = deque()
        self._woken = False
        threading.Thread(target=self._loop.run_forever, name="impossibledb", daemon=True).start()

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        call = _Call(coroutine)
        try:
            self._calls.append(call)
            if not self._woken:  # one system call wakes the loop for many threads
                self._woken = True
                self._loop.call_soon_threadsafe(self._start_calls)
            call.done.acquire()
        except BaseException:  # KeyboardInterrupt, or an exception of a signal handler
            # The wait ensures that nothing is sent afterwards, so that RequestId.in_doubt is final.
            asyncio.run_coroutine_threadsafe(self._cancel(call), self._loop).result()
            raise
        assert call.task
        result: T = call.task.result()
        return result

    def _start_calls(self) -> None:
        self._woken = False
        while self._calls:
            call = self._calls.popleft()
            call.task = self._loop.create_task(call.coroutine)
            call.task.add_done_callback(call.finish)

    async def _cancel(self, call: _Call) -> None:
        self._start_calls()
        if call.task:
            call.task.cancel()
            await asyncio.gather(call.task, return_exceptions=True)


_lock = threading.Lock()
_current: _Background | None = None


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine on the background loop, and waits for it."""
    global _current
    if _current is None:
        with _lock:
            _current = _current or _Background()
    return _current.run(coroutine)


def _after_fork() -> None:
    """The child has no background thread, and starts its own when it needs one."""
    global _current, _lock
    _current, _lock = None, threading.Lock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
