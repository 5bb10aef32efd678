"""nDCG@10 on SciFact of $search, $vectorSearch and their $rankFusion."""

import math
from collections import defaultdict
from pathlib import Path

from orders.data import Document
from pymongo import MongoClient

from . import embeddings, indexes

TARGET = 0.70
DEPTH = 100  # results of each search that are fused


def ndcg(found: list[str], relevant: set[str]) -> float:
    gain = sum(1 / math.log2(rank + 2) for rank, paper in enumerate(found[:10]) if paper in relevant)
    return gain / sum(1 / math.log2(rank + 2) for rank in range(min(10, len(relevant))))


def measure(client: MongoClient[Document], scifact: Path, cache: Path) -> bool:
    texts = embeddings.abstracts(scifact)
    vectors = embeddings.embedded(texts, cache / "abstracts.f32")
    queries = embeddings.embedded(embeddings.claims(scifact), cache / "claims.f32")
    relevant = defaultdict(set)
    for line in (scifact / "qrels" / "test.tsv").read_text(encoding="utf-8").splitlines()[1:]:
        claim, paper, grade = line.split("\t")
        if int(grade) > 0:
            relevant[claim].add(paper)

    papers = client.scifact.papers
    rows = zip(embeddings.records(scifact / "corpus.jsonl"), texts, vectors, strict=True)
    papers.insert_many({"_id": p["_id"], "text": text, "embedding": indexes.packed(v)} for p, text, v in rows)
    indexes.create_vector_index(papers)
    indexes.create(
        papers,
        "default",
        "search",
        {"analyzer": "lucene.english", "mappings": {"fields": {"text": {"type": "string"}}}},
    )

    scores: dict[str, float] = defaultdict(float)
    for query, vector in zip(embeddings.records(scifact / "queries.jsonl"), queries, strict=True):
        if query["_id"] not in relevant:
            continue
        words: list[Document] = [{"$search": {"text": {"path": "text", "query": query["text"]}}}, {"$limit": DEPTH}]
        similar = [indexes.vector_search(vector, DEPTH, 2 * DEPTH)]
        fused = [{"$rankFusion": {"input": {"pipelines": {"words": words, "similar": similar}}}}]
        for name, stages in {"$search": words[:1], "$vectorSearch": similar, "$rankFusion": fused}.items():
            found = [d["_id"] for d in papers.aggregate([*stages, {"$limit": 10}, {"$project": {"_id": 1}}])]
            scores[name] += ndcg(found, relevant[query["_id"]]) / len(relevant)
    papers.drop()
    print(f"SciFact, {len(relevant)} queries, nDCG@10: " + ", ".join(f"{name} {x:.3f}" for name, x in scores.items()))
    return scores["$rankFusion"] >= TARGET
