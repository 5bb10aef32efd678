"""The workload `native`: the steps of compare.sh through idb's own protocol, to compare two builds."""

import json
import subprocess
from typing import Any

from .clusters import Idb
from .settings import ComparisonError
from .trial import Kind, Step, Trial, Workload

DOCUMENTS = 50_000

WORKLOAD = Workload("load", lambda _: f"{DOCUMENTS:,} documents of 1 KiB")


def _load(t: Trial, arguments: str) -> None:
    """Runs the Go load program, which checks for errors but not for contents."""
    if not isinstance(t.cluster, Idb):
        raise ComparisonError('the workload native needs PEERS="release idb" or PEERS=idb')
    command = [t.settings.load, "-peer=idb", f"-endpoints={t.cluster.client_addresses()}", f"-n={DOCUMENTS}"]
    command += ["-warm=0s", "-dur=2s", f"-out={t.cluster.directory / 'load.jsonl'}", "-workload", *arguments.split()]
    with t.timed():
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)


def _rate(t: Trial, arguments: str) -> None:
    _load(t, arguments)
    result: dict[str, Any] = json.loads((t.cluster.directory / "load.jsonl").read_text().splitlines()[-1])
    if result["Errs"] or not result["Ops"]:
        raise ComparisonError(f"{t.cluster.name}: {result['Errs']} requests failed, {result['Note']}")
    t.seconds = 1 / result["OpsPerSec"]
    t.cpu_seconds /= result["Ops"]
    t.client_seconds /= result["Ops"]


def _add(name: str, title: str, arguments: str, kind: Kind = Kind.READ) -> None:
    run = _load if kind is Kind.LOAD else _rate
    WORKLOAD.steps.append(Step(name, title, WORKLOAD.database, kind, 1, run is _rate, lambda t: run(t, arguments)))


_add("load", "Load", "preload -c=16", Kind.LOAD)
_add("read", "Reads by key, 64 clients", "R -c=64")
_add("group", "Group, repeated", "Qagg -c=1")
_add("cities", "Load the cities", "cities -c=1", Kind.LOAD)
_add("join", "Join and group", "Qjoin -c=1")
_add("pairs", "Join that returns all pairs", "Qpairs -c=1")
_add("update_one", "Updates, 1 client", "W -c=1", Kind.WRITE)
_add("update", "Updates, 64 clients", "W -c=64", Kind.WRITE)
_add("transfer", "Uniform transfers, 16 clients", "T -c=16 -accounts=10000", Kind.WRITE)
_add("contended", "Contended transfers, 16 clients", "T -c=16 -accounts=100 -dist=zipf", Kind.WRITE)
_add("index", "Build two indexes", "index -c=1", Kind.LOAD)
_add("equality", "Equality of 10 documents, 16 clients", "Qeq -c=16")
_add("range", "First 20 of a range, 16 clients", "Qrange -c=16")
_add("update_indexed", "Updates with two indexes, 16 clients", "W -c=16", Kind.WRITE)
