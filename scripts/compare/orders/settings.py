"""The settings of a run, which come from the environment. README.md describes them."""

import os
import shlex
from dataclasses import dataclass
from pathlib import Path


class ComparisonError(Exception):
    """The comparison cannot start or continue."""


@dataclass(frozen=True)
class Settings:
    workload: str
    nodes: int
    peers: list[str]
    orders: int
    jobs: int
    rounds: int
    steps: list[str]  # empty means all
    cache_mib: int
    workdir: Path
    mongod: str
    idb: str
    release: str
    load: str
    ycsb: str
    spark: str
    init_args: list[str]
    node_args: list[str]
    profile: list[str]  # names of steps
    profile_seconds: int


def from_environment() -> Settings:
    workdir = Path(_text("WORKDIR", str(Path(__file__).parent.parent))).resolve()
    settings = Settings(
        workload=_text("WORKLOAD", "orders"),
        nodes=_number("NODES", 3),
        peers=_text("PEERS", "mongodb idb").split(),
        orders=_number("ORDERS", 200_000, least=2_000),
        jobs=_number("JOBS", 800),
        rounds=_number("ROUNDS", 3),
        steps=_text("STEPS").split(),
        cache_mib=_number("CACHE_MIB", 512, least=256),  # MongoDB's minimum
        workdir=workdir,
        mongod=_text("MONGOD"),
        idb=_text("IDB", str(workdir / "bin/idb")),
        release=_text("RELEASE"),
        load=_text("LOAD", str(workdir / "bin/load")),
        ycsb=str(workdir / "bin/ycsb"),
        spark=_text("SPARK"),
        init_args=shlex.split(_text("INIT_ARGS")),
        node_args=shlex.split(_text("NODE_ARGS")),
        profile=_text("PROFILE").split(),
        profile_seconds=_number("PROFILE_SECONDS", 10),
    )
    if settings.nodes not in (1, 3):
        raise ComparisonError("NODES must be 1 or 3")
    if settings.peers not in (["mongodb", "idb"], ["release", "idb"], ["mongodb"], ["idb"]):
        raise ComparisonError('PEERS must be "mongodb idb", "release idb", "mongodb" or "idb"')
    if "release" in settings.peers and not settings.release:
        raise ComparisonError("set RELEASE to the path of an earlier build of idb")
    if "mongodb" in settings.peers and not settings.mongod:
        raise ComparisonError("set MONGOD to the path of mongod, or PEERS=idb to run idb alone")
    if settings.profile and "idb" not in settings.peers:
        raise ComparisonError("PROFILE profiles idb, which PEERS does not name")
    return settings


def _text(name: str, default: str = "") -> str:
    return os.environ.get(name) or default


def _number(name: str, default: int, least: int = 1) -> int:
    text = _text(name, str(default))
    if not text.isdecimal() or int(text) < least:
        raise ComparisonError(f"{name} is {text!r}: want an integer of at least {least}")
    return int(text)
