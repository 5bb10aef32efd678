"""Lets the systems take turns within a round, because a shared machine's speed changes from second to second."""

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from threading import Condition


class Turns:
    """Runs one named thread at a time, in the order of the names."""

    def __init__(self, names: Iterable[str]) -> None:
        self._queue = deque(names)
        self._changed = Condition()

    @contextmanager
    def take(self, name: str) -> Iterator[None]:
        """Waits for the thread's first turn, and leaves the queue afterwards."""
        with self._changed:
            self._changed.wait_for(lambda: self._queue[0] == name)
            try:
                yield
            finally:
                self._queue.popleft()
                self._changed.notify_all()

    def pass_on(self) -> None:
        """Ends the running thread's turn, and waits for its next."""
        name = self._queue[0]
        self._queue.rotate(-1)
        self._changed.notify_all()
        self._changed.wait_for(lambda: self._queue[0] == name)
