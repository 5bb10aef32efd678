"""The workload `ycsb`: YCSB's core workloads, run by go-ycsb with 16 clients."""

import re
import subprocess
from pathlib import Path

from .settings import ComparisonError
from .trial import Kind, Trial, Workload

RECORDS = 20_000
CLIENTS = 16
OPERATIONS = 10_000

WORKLOAD = Workload("ycsb", lambda _: f"{RECORDS:,} records, {CLIENTS} clients")
step = WORKLOAD.step


def _run(t: Trial, phase: str, letter: str, operations: int, options: str = "") -> None:
    """Times one run of go-ycsb, which checks for errors but not for contents."""
    program = Path(t.settings.ycsb)
    properties = {
        "mongodb.url": f"{t.cluster.url}{options}",
        "recordcount": _records(t) if phase == "run" else RECORDS,  # inserts continue from there
        "operationcount": operations,
        "threadcount": CLIENTS,
        "debug.pprof": "127.0.0.1:0",
    }
    command = [str(program), phase, "mongodb", "-P", str(program.parent / "ycsb-workloads" / f"workload{letter}")]
    for name, value in properties.items():
        command += ["-p", f"{name}={value}"]
    with t.timed(operations):
        output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    if failed := re.search(r"^\w+_ERROR.*", output, re.MULTILINE):
        raise ComparisonError(f"{t.cluster.name}: {failed[0]}")


def _records(t: Trial) -> int:
    return t.db.usertable.estimated_document_count()


@step("Load", Kind.LOAD, target=1, rate=True)
def load(t: Trial) -> object:
    _run(t, "load", "a", RECORDS)
    return _records(t)


@step("A: half updates", Kind.OTHER, target=0.5, rate=True)
def a(t: Trial) -> None:
    _run(t, "run", "a", OPERATIONS)


@step("B: 95% reads", Kind.OTHER, target=1, rate=True)
def b(t: Trial) -> None:
    _run(t, "run", "b", OPERATIONS)


@step("C: reads", Kind.OTHER, target=1, rate=True)
def c(t: Trial) -> None:
    _run(t, "run", "c", OPERATIONS)


@step("C with the read concern `linearizable`", Kind.OTHER, target=1, rate=True)
def c_linearizable(t: Trial) -> None:
    _run(t, "run", "c", OPERATIONS // 2, "&readConcernLevel=linearizable")


@step("F: half read-modify-writes", Kind.OTHER, target=0.5, rate=True)
def f(t: Trial) -> None:
    _run(t, "run", "f", OPERATIONS)


@step("D: reads of the latest, 5% inserts", Kind.OTHER, target=1, rate=True)
def d(t: Trial) -> None:
    _run(t, "run", "d", OPERATIONS)


@step("E: short ranges, 5% inserts", Kind.OTHER, target=1, rate=True)
def e(t: Trial) -> None:
    _run(t, "run", "e", OPERATIONS // 4)
