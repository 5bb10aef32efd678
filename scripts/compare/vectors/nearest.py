"""Recall and latency of the ten nearest neighbors, with and without a filter."""

import statistics
import struct
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import numpy as np
import psycopg
from orders.clusters import HOST, Idb
from orders.postgres import start_postgres
from orders.settings import ComparisonError

from . import embeddings, indexes
from .embeddings import DIMENSIONS, Vectors

FULL_SIZE = 100_000
CLAIMS, CITIES = 200, 100  # queries of each kind
TAGS = 100  # a vector's tag is its number modulo this, so one tag selects 1 %
RECALL = 0.95
BATCH = 5000
SETTLED_SECONDS = 3
WIDTHS = (10, 20, 40, 80, 160, 320, 640, 1000)  # each system is judged by the first that has enough recall

Search = Callable[[Vectors, int | None], list[int]]  # a query and a tag, if it has a filter


@dataclass(frozen=True)
class Data:
    vectors: Vectors
    queries: Vectors

    @cached_property
    def tenth_scores(self) -> list[float]:
        """For each query, the tenth highest cosine without a filter."""
        return [tenth_score(self.vectors, query) for query in self.queries]


@dataclass(frozen=True)
class Result:
    recall: float
    median_ms: float


def tenth_score(vectors: Vectors, query: Vectors) -> float:
    return float(np.partition(vectors @ query, -10)[-10])


def embed(scifact: Path, cities: Path, cache: Path) -> tuple[list[Vectors], Vectors]:
    """Returns SciFact's sentences and about as many cities, and the queries: claims and other cities."""
    sentences, towns = embeddings.sentences(scifact), embeddings.descriptions(cities)
    vectors = [
        embeddings.embedded(sentences, cache / "sentences.f32"),
        embeddings.embedded(towns[: FULL_SIZE - len(sentences)], cache / "cities.f32"),
    ]
    queries = [
        embeddings.embedded(embeddings.claims(scifact), cache / "claims.f32")[:CLAIMS],
        embeddings.embedded(towns[-CITIES:], cache / "city-queries.f32"),
    ]
    return vectors, np.concatenate(queries)


def shuffled(kinds: list[Vectors], size: int) -> Vectors:
    return np.random.default_rng(1).permutation(np.concatenate(kinds))[:size]


def measure(name: str, search: Search, data: Data, filtered: bool) -> Result:
    """Runs all queries twice, times the second run, and prints a row of the table."""
    tags = [i % TAGS if filtered else None for i in range(len(data.queries))]
    found, seconds = [], []
    for query, tag in 2 * list(zip(data.queries, tags, strict=True)):
        start = time.perf_counter()
        found.append(search(query, tag))
        seconds.append(time.perf_counter() - start)
    hits = 0
    for n, (query, tag, ids) in enumerate(zip(data.queries, tags, found[len(tags) :], strict=True)):
        tenth = data.tenth_scores[n] if tag is None else tenth_score(data.vectors[tag::TAGS], query)
        hits += sum(1 for i in set(ids) if tag in (None, i % TAGS) and data.vectors[i] @ query >= tenth - 1e-6)
    timed = sorted(seconds[len(tags) :])
    result = Result(hits / 10 / len(tags), 1000 * statistics.median(timed))
    p99 = 1000 * timed[len(timed) * 99 // 100]
    print(
        f"| {name} | {'1 %' if filtered else 'none'} | {result.recall:.3f} | {result.median_ms:.2f} | {p99:.2f} |",
        flush=True,
    )
    return result


def load_idb(idb: Idb, data: Data) -> Callable[[int], Search]:
    """Returns the search with a number of candidates."""
    collection = idb.client.vectors.items
    for first in range(0, len(data.vectors), BATCH):
        batch = enumerate(data.vectors[first : first + BATCH], first)
        collection.insert_many({"_id": i, "tag": i % TAGS, "embedding": indexes.packed(v)} for i, v in batch)
    start = time.monotonic()
    indexes.create_vector_index(collection, "tag")
    print(f"idb built its index in {time.monotonic() - start:.1f} s")

    def search(candidates: int, query: Vectors, tag: int | None) -> list[int]:
        stage = indexes.vector_search(query, 10, candidates, None if tag is None else {"tag": tag})
        return [d["_id"] for d in collection.aggregate([stage, {"$project": {"_id": 1}}])]

    start = time.monotonic()
    for query in data.queries[:30]:  # the driver chooses nodes at random
        search(10, query, None)
    await_clustering(idb)
    print(f"idb loaded and clustered its codes in about {time.monotonic() - start - SETTLED_SECONDS:.0f} s")
    return lambda candidates: partial(search, candidates)


def await_clustering(idb: Idb) -> None:
    """Waits until the nodes are idle. A node that clusters uses half a core."""
    for _ in range(1000):
        before = idb.cpu_seconds()
        time.sleep(SETTLED_SECONDS)
        if idb.cpu_seconds() - before < 0.08 * SETTLED_SECONDS:
            return
    raise ComparisonError("the nodes do not become idle")


class PackedVector(psycopg.adapt.Dumper):
    """Sends an array in pgvector's binary format."""

    format = psycopg.pq.Format.BINARY

    def dump(self, obj: Vectors) -> bytes:
        return struct.pack(">HH", len(obj), 0) + obj.astype(">f4").tobytes()


def load_postgres(pg: psycopg.Connection[tuple[int]], data: Data) -> Search:
    pg.execute("CREATE EXTENSION vector")
    pg.execute(f"CREATE TABLE items (id int PRIMARY KEY, tag int, embedding vector({DIMENSIONS}))")
    PackedVector.oid = pg.execute("SELECT 'vector'::regtype::oid").fetchall()[0][0]
    pg.adapters.register_dumper(np.ndarray, PackedVector)
    with pg.cursor().copy("COPY items FROM STDIN (FORMAT binary)") as copy:
        copy.set_types(["int4", "int4", PackedVector.oid])
        for i, vector in enumerate(data.vectors):
            copy.write_row((i, i % TAGS, vector))
    start = time.monotonic()
    pg.execute("CREATE INDEX ON items USING hnsw (embedding vector_cosine_ops)")
    print(f"pgvector built its index in {time.monotonic() - start:.1f} s")
    pg.execute("VACUUM ANALYZE items")
    pg.execute("SET hnsw.iterative_scan = relaxed_order")  # or a filter leaves too few results

    def search(query: Vectors, tag: int | None) -> list[int]:
        if tag is None:
            rows = pg.execute("SELECT id FROM items ORDER BY embedding <=> %b LIMIT 10", [query])
        else:
            rows = pg.execute("SELECT id FROM items WHERE tag = %s ORDER BY embedding <=> %b LIMIT 10", [tag, query])
        return [row[0] for row in rows]

    return search


def codes_mib(idb: Idb, node: int = 1) -> float:
    """Returns the memory that the codes take on a node."""
    with urllib.request.urlopen(f"http://{HOST}:{idb.HTTP_PORT + node}/metrics") as response:
        return (
            sum(float(line.split()[-1]) for line in response.read().decode().splitlines() if '"vector_codes"' in line)
            / 2**20
        )


def print_heading(data: Data) -> None:
    print(f"\n{len(data.vectors):,} vectors, {len(data.queries)} queries\n")
    print("| System | Filter | Recall@10 | Median (ms) | p99 (ms) |\n|---|---|---|---|---|")


def measure_both(
    ours: Callable[[int], Search], theirs: Search, pg: psycopg.Connection[tuple[int]], data: Data, filtered: bool
) -> tuple[Result, Result]:
    """Returns the first results of idb and of pgvector that have enough recall, or else the last ones."""
    for width in WIDTHS:
        own = measure(f"idb, numCandidates {width}", ours(width), data, filtered)
        if own.recall >= RECALL:
            break
    for width in WIDTHS:
        pg.execute(f"SET hnsw.ef_search = {width}")
        other = measure(f"pgvector, ef_search {width}", theirs, data, filtered)
        if other.recall >= RECALL:
            break
    return own, other


def compare(idb: Idb, programs: Path, data: Data, stack: ExitStack) -> bool:
    pg = start_postgres(programs, stack)
    ours, theirs = load_idb(idb, data), load_postgres(pg, data)
    print_heading(data)
    met = True
    for filtered, ratio in ((False, 2), (True, 1)):
        own, other = measure_both(ours, theirs, pg, data, filtered)
        met &= own.recall >= RECALL and own.median_ms <= ratio * other.median_ms
    pg.execute("CREATE INDEX ON items (tag)")
    measure("pgvector, with a B-tree on the tag", theirs, data, True)
    print(f"\nidb's codes take {codes_mib(idb):.1f} MiB on a node. The targets are {'met' if met else 'missed'}.")
    return met
