"""Runs the steps that STEPS names. The exit status is 1 if one misses its target."""

import os
import sys
from contextlib import ExitStack
from pathlib import Path

from orders.clusters import Idb
from orders.settings import ComparisonError, from_environment

from . import growth, hybrid, nearest, store

DEFAULT_STEPS = ["langchain", "hybrid", "nearest"]
STEPS = [*DEFAULT_STEPS, "growth"]


def required(name: str) -> Path:
    if not os.environ.get(name):
        raise ComparisonError(f"set {name}: README.md describes it")
    return Path(os.environ[name])


def main() -> bool:
    settings = from_environment()
    steps = settings.steps or DEFAULT_STEPS
    if unknown := set(steps) - set(STEPS):
        raise ComparisonError(f"STEPS has {sorted(unknown)}: want some of {STEPS}")
    cache = Path(os.environ.get("EMBEDDINGS") or settings.workdir / "run" / "embeddings")
    size = int(os.environ.get("VECTORS") or 0)
    met = True
    with ExitStack() as stack:
        idb = Idb(settings, stack)
        idb.start()
        if "langchain" in steps:
            store.check(idb.client)
        if "hybrid" in steps:
            met &= hybrid.measure(idb.client, required("SCIFACT"), cache)
        if "growth" in steps:
            kinds, queries = nearest.embed(required("SCIFACT"), required("CITIES"), cache)
            data = nearest.Data(growth.blended(kinds, size or 1_000_000), queries)
            met &= growth.compare(idb, required("PG_BIN"), data)
        if "nearest" in steps:
            kinds, queries = nearest.embed(required("SCIFACT"), required("CITIES"), cache)
            data = nearest.Data(nearest.shuffled(kinds, size or nearest.FULL_SIZE), queries)
            met &= nearest.compare(idb, required("PG_BIN"), data, stack)
    return met


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except ComparisonError as error:
        sys.exit(f"vectors: {error}")
