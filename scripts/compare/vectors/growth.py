"""The time of a search in some vectors and in ten times as many, beside pgvector."""

from contextlib import ExitStack
from pathlib import Path

import numpy as np
from orders.clusters import Idb
from orders.postgres import start_postgres

from . import nearest
from .embeddings import DIMENSIONS, Vectors
from .nearest import RECALL, Data, Result

POSTGRES_MIB = 4096  # holds the table and the graph of a million vectors
SECOND_WEIGHT = 0.6


def blended(kinds: list[Vectors], size: int) -> Vectors:
    """Returns weighted means of two random embeddings of one kind.

    The model averages over tokens, so these resemble texts of two sentences, which would take hours to embed.
    """
    random = np.random.default_rng(1)
    vectors = np.empty((size, DIMENSIONS), dtype=np.float32)
    for i, kind in enumerate(kinds):
        part = vectors[i :: len(kinds)]
        first, second = random.integers(len(kind), size=(2, len(part)))
        part[:] = kind[first] + SECOND_WEIGHT * kind[second]
        part /= np.linalg.norm(part, axis=1, keepdims=True)
    return vectors


def measure(idb: Idb, programs: Path, data: Data) -> tuple[Result, Result]:
    """Returns the results of idb and of pgvector."""
    with ExitStack() as stack:
        pg = start_postgres(programs, stack, POSTGRES_MIB)
        ours, theirs = nearest.load_idb(idb, data), nearest.load_postgres(pg, data)
        nearest.print_heading(data)
        results = nearest.measure_both(ours, theirs, pg, data, filtered=False)
        print(f"\nidb's codes take {nearest.codes_mib(idb):.1f} MiB on a node.\n")
    idb.client.vectors.items.drop()
    return results


def compare(idb: Idb, programs: Path, data: Data) -> bool:
    small, _ = measure(idb, programs, Data(data.vectors[: len(data.vectors) // 10], data.queries))
    large, other = measure(idb, programs, data)
    to_other, to_small = large.median_ms / other.median_ms, large.median_ms / small.median_ms
    print(f"idb takes {to_other:.2f} times pgvector's time (target 1).")
    print(f"idb takes {to_small:.2f} times its own time with a tenth of the vectors (target 2).")
    return min(small.recall, large.recall) >= RECALL and to_other <= 1 and to_small <= 2
