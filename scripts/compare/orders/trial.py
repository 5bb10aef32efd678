"""Workloads and their steps.

A step is a function of a Trial. It prepares its requests, sends them inside `trial.timed`, and
returns an answer that must be equal on both systems.
"""

import resource
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import Enum
from functools import cache
from random import Random
from typing import TypeVar

from .clusters import Cluster
from .data import Data, Document
from .settings import Settings

T = TypeVar("T")

TURNS = 10  # of each system, in a round of single requests

_orders = cache(Data)


def _client_cpu_seconds() -> float:
    """Returns the CPU time of this process, and of the load generators that have ended."""
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + children.ru_utime + children.ru_stime


class Trial:
    """One round of one step on one system. Both systems get the same random numbers."""

    def __init__(
        self, settings: Settings, cluster: Cluster, step: "Step", number: int, pass_on: Callable[[], None]
    ) -> None:
        self._pass_on = pass_on
        self.settings = settings
        self.cluster = cluster
        self.number = number
        self.rng = Random(f"{step.name} {number}")
        self.db = cluster.client[step.database]
        self.seconds = 0.0  # per operation
        self.cpu_seconds = 0.0  # of all servers, per operation
        self.client_seconds = 0.0  # the client's CPU time, per operation

    @property
    def data(self) -> Data:
        """The orders, which the first use generates."""
        return _orders(self.settings.orders)

    @contextmanager
    def timed(self, operations: int = 1) -> Iterator[None]:
        client = _client_cpu_seconds()
        cpu, start = self.cluster.cpu_seconds(), time.perf_counter()
        yield
        self.seconds += (time.perf_counter() - start) / operations
        self.cpu_seconds += (self.cluster.cpu_seconds() - cpu) / operations
        self.client_seconds += (_client_cpu_seconds() - client) / operations

    def each(self, arguments: Sequence[T], request: Callable[[T], object]) -> list[object]:
        """Times one request per argument, sent one after the other. The systems take turns."""
        answers = []
        size = max(1, len(arguments) // TURNS)
        for first in range(0, len(arguments), size):
            with self.timed(len(arguments)):
                answers += [request(argument) for argument in arguments[first : first + size]]
            self._pass_on()
        return answers

    def stored(self, collection: str, ids: Sequence[object]) -> list[Document]:
        return list(self.db[collection].find({"_id": {"$in": ids}}).sort("_id"))


class Kind(Enum):
    LOAD = "load"  # always runs, with new clusters for each round
    SMALL_READ = "small reads"  # runs once more before it is measured
    READ = "reads"  # likewise
    WRITE = "writes"
    OTHER = "other"


@dataclass(frozen=True)
class Step:
    name: str
    title: str
    database: str
    kind: Kind
    target: float  # the highest acceptable ratio of idb's time to MongoDB's
    rate: bool  # shown as operations per second
    run: Callable[[Trial], object]


@dataclass
class Workload:
    database: str
    describe: Callable[[Settings], str]
    steps: list[Step] = field(default_factory=list)

    def step(
        self, title: str, kind: Kind, target: float = 2, rate: bool = False
    ) -> Callable[[Callable[[Trial], object]], Step]:
        """Adds a step with the function's name. Steps run in the order in which they are added."""

        def register(run: Callable[[Trial], object]) -> Step:
            self.steps.append(Step(run.__name__, title, self.database, kind, target, rate, run))
            return self.steps[-1]

        return register
