"""The workload `spark`: Apache Spark reads the orders in parallel partitions, through MongoDB's connector."""

import atexit
import json
import os
import subprocess
import sys
import time
from functools import cache
from pathlib import Path

from . import steps
from .clusters import cpu_clock
from .settings import ComparisonError
from .trial import Kind, Trial, Workload

WORKLOAD = Workload(steps.WORKLOAD.database, lambda settings: f"{settings.orders:,} orders", [steps.insert_many])


class Reader:
    """The process of scripts/connectors/spark/reader.py. Both systems share it, so its JVM is equally warm."""

    def __init__(self, folder: str) -> None:
        if not folder:
            raise ComparisonError("set SPARK to the folder in which scripts/apps.sh has installed Spark")
        self._process = subprocess.Popen(
            [sys.executable, Path(folder, "reader.py")],
            env=os.environ | {"PYTHONPATH": str(Path(folder, "site"))},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        atexit.register(self._process.communicate)  # the end of its input stops Spark
        self._clock = cpu_clock(int(self._line()))

    def cpu_seconds(self) -> float:
        return time.clock_gettime(self._clock)

    def read(self, options: dict[str, object]) -> list[int]:
        print(json.dumps(options), file=self._process.stdin, flush=True)
        return list(json.loads(self._line()))

    def _line(self) -> str:
        assert self._process.stdout
        line: str = self._process.stdout.readline()
        if not line:
            raise ComparisonError("Spark has exited")
        return line


_reader = cache(Reader)


@WORKLOAD.step("Spark reads all orders", Kind.READ, target=1.5)
def read(t: Trial) -> object:
    """Includes the inference of the schema and the choice of the partitions."""
    reader = _reader(t.settings.spark)
    options = {
        "connection.uri": t.cluster.url,
        "database": t.db.name,
        "collection": "orders",
        # 1,000,000 orders get the default of 64 MB, and fewer orders about as many partitions.
        "partitioner.options.chunkSize": max(1, 64 * t.settings.orders // 1_000_000),
    }
    before = reader.cpu_seconds()
    with t.timed():
        partitions, count, checksum = reader.read(options)
    t.client_seconds += reader.cpu_seconds() - before
    if partitions < 2 or count != t.settings.orders:
        raise ComparisonError(f"{t.cluster.name}: Spark read {count:,} orders in {partitions} partitions")
    return checksum
