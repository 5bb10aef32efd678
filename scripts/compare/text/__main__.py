"""Full-text search on SciFact. The exit status is 1 if a step misses its target."""

import json
import math
import statistics
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from orders.clusters import Cluster, Idb, MongoDB
from orders.data import Document
from orders.settings import ComparisonError, Settings, from_environment
from pymongo.operations import SearchIndexModel

STEPS = ["search", "text"]
TARGET_NDCG = 0.68
BUILD_SECONDS = 600

Results = dict[str, list[tuple[str, float]]]  # by claim: papers and their scores, the best first


@dataclass(frozen=True)
class SciFact:
    papers: list[Document]
    claims: dict[str, str]
    relevant: dict[str, set[str]]  # papers, by claim


def load(folder: Path) -> SciFact:
    def lines(name: str) -> list[str]:
        try:
            with (folder / name).open(encoding="utf-8") as file:
                return list(file)
        except OSError as error:
            raise ComparisonError(f"{folder} is not SciFact in BEIR's layout: {error}") from error

    relevant = defaultdict(set)
    for claim, paper, grade in map(str.split, lines("qrels/test.tsv")[1:]):
        if int(grade) > 0:
            relevant[claim].add(paper)
    papers = [{"_id": p["_id"], "text": f"{p['title']} {p['text']}"} for p in map(json.loads, lines("corpus.jsonl"))]
    claims = {q["_id"]: q["text"] for q in map(json.loads, lines("queries.jsonl")) if q["_id"] in relevant}
    return SciFact(papers, claims, relevant)


def ndcg(data: SciFact, results: Results) -> float:
    def gain(hits: list[bool]) -> float:
        return sum(hit / math.log2(rank + 2) for rank, hit in enumerate(hits[:10]))

    return statistics.mean(
        gain([paper in relevant for paper, _ in results[claim]]) / gain([True] * len(relevant))
        for claim, relevant in data.relevant.items()
    )


def ask(cluster: Cluster, pipelines: dict[str, list[Document]], score: str) -> tuple[Results, float, float]:
    """Returns the results, the median milliseconds of a query, and the servers' CPU milliseconds for each."""
    results: Results = {}
    times, cpu = [], cluster.cpu_seconds()
    for claim, stages in pipelines.items():
        start = time.perf_counter()
        found = cluster.client.scifact.papers.aggregate(
            [*stages, {"$limit": 10}, {"$project": {"s": {"$meta": score}}}]
        )
        results[claim] = [(d["_id"], d["s"]) for d in found]
        times.append(time.perf_counter() - start)
    return results, 1000 * statistics.median(times), 1000 * (cluster.cpu_seconds() - cpu) / len(times)


def search(settings: Settings, data: SciFact) -> bool:
    """Ranks the papers with $search in clusters of 1 and 16 shard groups."""
    definition = {"analyzer": "lucene.english", "mappings": {"fields": {"text": {"type": "string"}}}}
    pipelines: dict[str, list[Document]] = {
        claim: [{"$search": {"text": {"path": "text", "query": text}}}] for claim, text in data.claims.items()
    }
    rankings = []
    for groups in (1, 16):
        with ExitStack() as stack:
            idb = Idb(replace(settings, init_args=[*settings.init_args, f"--shards={groups}"]), stack)
            idb.start()
            papers = idb.client.scifact.papers
            papers.insert_many(data.papers)
            papers.create_search_index(SearchIndexModel(definition, "default"))
            deadline = time.monotonic() + BUILD_SECONDS
            while (status := papers.list_search_indexes("default").next()["status"]) != "READY":
                if status == "FAILED" or time.monotonic() > deadline:
                    raise ComparisonError(f"the search index is {status}")
                time.sleep(0.2)
            results, median, cpu = ask(idb, pipelines, "searchScore")
        rankings.append(results)
        print(f"$search, {groups:2} groups: nDCG@10 {ndcg(data, results):.4f}, {median:.2f} ms, CPU {cpu:.2f} ms")
    print(f"$search has the same results and scores with 1 and 16 groups: {rankings[0] == rankings[1]}")
    return rankings[0] == rankings[1] and ndcg(data, rankings[0]) >= TARGET_NDCG


def text(settings: Settings, data: SciFact) -> bool:
    """Compares the scores and the time of $text with MongoDB's. The systems take turns."""
    pipelines: dict[str, list[Document]] = {
        claim: [{"$match": {"$text": {"$search": words}}}, {"$sort": {"s": {"$meta": "textScore"}}}]
        for claim, words in data.claims.items()
    }
    with ExitStack() as stack:
        clusters = [MongoDB(settings, stack), Idb(settings, stack)]
        for cluster in clusters:
            cluster.start()
            cluster.client.scifact.papers.insert_many(data.papers)
            cluster.client.scifact.papers.create_index([("text", "text")])
        rounds = [[ask(cluster, pipelines, "textScore") for cluster in clusters] for _ in range(settings.rounds)]
    scores, medians = [], []
    for cluster, runs in zip(clusters, zip(*rounds, strict=True), strict=True):
        results, median, cpu = min(runs, key=lambda run: run[1])
        scores.append([[score for _, score in found] for found in results.values()])  # ties may have any order
        medians.append(median)
        print(f"$text, {cluster.name}: nDCG@10 {ndcg(data, results):.4f}, {median:.2f} ms, CPU {cpu:.2f} ms")
    equal = sum(a == b for a, b in zip(*scores, strict=True))
    print(f"$text has exactly MongoDB's scores for {equal} of {len(pipelines)} queries")
    return equal == len(pipelines) and medians[1] <= medians[0]


def main() -> bool:
    settings = from_environment()
    steps = settings.steps or STEPS
    if len(sys.argv) != 2 or set(steps) - set(STEPS):
        raise ComparisonError(f"give the folder of SciFact as the argument, and in STEPS some of {STEPS}")
    data = load(Path(sys.argv[1]))
    met = "search" not in steps or search(settings, data)
    return ("text" not in steps or text(settings, data)) and met


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except ComparisonError as error:
        sys.exit(f"text: {error}")
