"""Ranked queries on many short texts: $search in one idb node, Tantivy in this process, and PostgreSQL."""

import itertools
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import psycopg
import tantivy
from orders.clusters import Idb
from orders.data import Document
from orders.postgres import start_postgres
from orders.settings import ComparisonError, Settings
from pymongo.operations import SearchIndexModel

VOCABULARY = 100_000
QUERIES = 40
POSTGRES_QUERIES = 5  # each ranks all its matches
LIMIT = 10

Search = Callable[[list[str], bool], list[float]]  # the best scores for some words, perhaps misspelled


@dataclass(frozen=True)
class Kind:
    name: str
    words: int
    ranks: range  # of the words, by frequency
    fuzzy: bool = False
    target: float | None = None  # the highest ratio of idb to Tantivy


KINDS = [
    Kind("One common word", 1, range(50), target=3),
    Kind("Three common words", 3, range(50), target=3),
    Kind("Three other words", 3, range(50, 20_000)),
    Kind("One fuzzy word", 1, range(50, 20_000), fuzzy=True, target=5),
    Kind("Three fuzzy words", 3, range(50, 20_000), fuzzy=True, target=5),
]


def vocabulary(random: Random) -> list[str]:
    """Returns words of two to five syllables, the most frequent first."""
    words: dict[str, None] = {}
    syllables = [consonant + vowel for consonant in ["", *"bcdfghklmnprstvw"] for vowel in "aeiou"]
    while len(words) < VOCABULARY:
        words["".join(random.choices(syllables, k=random.randint(2, 5)))] = None
    return list(words)


def texts(random: Random, words: list[str], count: int) -> list[str]:
    """Returns texts of 4 to 20 words, whose frequencies follow Zipf's law."""
    weights = list(itertools.accumulate(1 / rank for rank in range(1, len(words) + 1)))
    return [" ".join(random.choices(words, cum_weights=weights, k=random.randint(4, 20))) for _ in range(count)]


def load_idb(idb: Idb, corpus: list[str]) -> Search:
    notes = idb.client.scale.notes
    notes.insert_one({"_id": 0, "text": corpus[0]})
    notes.create_search_index(SearchIndexModel({"mappings": {"fields": {"text": {"type": "string"}}}}, "default"))
    deadline = time.monotonic() + 60
    while notes.list_search_indexes("default").next()["status"] != "READY":
        if time.monotonic() > deadline:
            raise ComparisonError("the search index is not ready")
        time.sleep(0.1)
    for start in range(1, len(corpus), 5000):
        notes.insert_many({"_id": start + i, "text": text} for i, text in enumerate(corpus[start : start + 5000]))

    def search(words: list[str], fuzzy: bool) -> list[float]:
        text = {"path": "text", "query": " ".join(words), **({"fuzzy": {}} if fuzzy else {})}
        stages: list[Document] = [{"$search": {"text": text}}, {"$limit": LIMIT}]
        stages.append({"$project": {"s": {"$meta": "searchScore"}}})
        return [d["s"] for d in notes.aggregate(stages)]

    return search


def load_tantivy(corpus: list[str], stack: ExitStack) -> Search:
    schema = tantivy.SchemaBuilder().add_text_field("text").build()
    index = tantivy.Index(schema, path=stack.enter_context(tempfile.TemporaryDirectory(prefix="tantivy-")))
    writer = index.writer(heap_size=1 << 30, num_threads=1)  # so there is one segment
    for text in corpus:
        writer.add_document(tantivy.Document(text=text))
    writer.commit()
    writer.wait_merging_threads()
    index.reload()
    searcher = index.searcher()

    def search(words: list[str], fuzzy: bool) -> list[float]:
        query = index.parse_query(" ".join(words), ["text"], fuzzy_fields={"text": (False, 2, True)} if fuzzy else {})
        return [score for score, _ in searcher.search(query, LIMIT, count=False).hits]

    return search


def load_postgres(pg: psycopg.Connection[tuple[int]], corpus: list[str]) -> Search:
    pg.execute(
        "CREATE TABLE notes (body text, terms tsvector GENERATED ALWAYS AS (to_tsvector('simple', body)) STORED)"
    )
    with pg.cursor().copy("COPY notes (body) FROM STDIN") as copy:
        for text in corpus:
            copy.write_row((text,))
    pg.execute("CREATE INDEX ON notes USING gin (terms)")
    pg.execute("VACUUM ANALYZE notes")

    def search(words: list[str], _: bool) -> list[float]:
        ranked = "SELECT ts_rank(terms, q) AS s FROM notes, to_tsquery('simple', %s) q WHERE terms @@ q ORDER BY s DESC"
        return [row[0] for row in pg.execute(ranked + " LIMIT %s", [" | ".join(words), LIMIT])]

    return search


def timed(search: Search, queries: list[list[str]], fuzzy: bool) -> list[float]:
    """Returns the milliseconds of each query."""
    times = []
    for words in queries:
        start = time.perf_counter()
        if not search(words, fuzzy):
            raise ComparisonError(f"{words} finds nothing")
        times.append(1000 * (time.perf_counter() - start))
    return times


def check_scores(ours: Search, theirs: Search, queries: list[list[str]]) -> None:
    """Tantivy's BM25 has the constant factor k1 + 1."""
    for words in queries:
        for our, their in zip(ours(words, False), theirs(words, False), strict=True):
            if abs(2.2 * our / their - 1) > 1e-3:
                raise ComparisonError(f"{words} has the score {2.2 * our}, and {their} in Tantivy")


def measure(settings: Settings) -> bool:
    if not os.environ.get("PG_BIN"):
        raise ComparisonError("set PG_BIN to the folder of PostgreSQL's programs")
    random = Random(1)
    words = vocabulary(random)
    corpus = texts(random, words, int(os.environ.get("TEXTS") or 1_000_000))
    met = True
    with ExitStack() as stack:
        idb = Idb(replace(settings, nodes=1), stack)
        idb.start()
        start = time.monotonic()
        ours = load_idb(idb, corpus)
        print(f"idb has loaded {len(corpus):,} texts in {time.monotonic() - start:.0f} s")
        theirs = load_tantivy(corpus, stack)
        postgres = load_postgres(start_postgres(Path(os.environ["PG_BIN"]), stack), corpus)
        print(
            "\n| Query | idb, first time (longest) | idb | Tantivy | Ratio | Target | PostgreSQL |"
            + "\n|---"
            + "|---" * 6
            + "|"
        )
        for kind in KINDS:
            queries = [[words[rank] for rank in random.sample(kind.ranks, kind.words)] for _ in range(QUERIES)]
            first = timed(ours, queries, kind.fuzzy)
            rounds = [[timed(s, queries, kind.fuzzy) for s in (ours, theirs)] for _ in range(settings.rounds)]
            our, their = (statistics.median(itertools.chain(*times)) for times in zip(*rounds, strict=True))
            other = ""
            if not kind.fuzzy:
                check_scores(ours, theirs, queries)
                other = f"{statistics.median(timed(postgres, queries[:POSTGRES_QUERIES], False)):.1f}"
            cold = f"{statistics.median(first):.1f} ({max(first):.0f})"
            ratio = f"{our / their:.1f} | {kind.target or ''}"
            print(f"| {kind.name} | {cold} | {our:.2f} | {their:.2f} | {ratio} | {other} |")
            met &= kind.target is None or our / their <= kind.target
    return met
