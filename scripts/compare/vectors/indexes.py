"""Search indexes through PyMongo."""

import time

from bson.binary import Binary
from orders.data import Document
from orders.settings import ComparisonError
from pymongo.collection import Collection
from pymongo.operations import SearchIndexModel

from .embeddings import DIMENSIONS, Vectors

BUILD_SECONDS = 3600


def packed(vector: Vectors) -> Binary:
    """Returns a BSON vector of 32-bit floats."""
    return Binary(b"\x27\x00" + vector.astype("<f4").tobytes(), 9)


def create(collection: Collection[Document], name: str, kind: str, definition: Document) -> None:
    """Creates a search index and waits for its build."""
    collection.create_search_index(SearchIndexModel(definition, name, kind))
    deadline = time.monotonic() + BUILD_SECONDS
    while (status := collection.list_search_indexes(name).next()["status"]) != "READY":
        if status == "FAILED" or time.monotonic() > deadline:
            raise ComparisonError(f"the index {name} is {status}")
        time.sleep(0.2)


def create_vector_index(collection: Collection[Document], *filters: str) -> None:
    """Indexes the field "embedding" as "vectors"."""
    vector = {"type": "vector", "path": "embedding", "numDimensions": DIMENSIONS, "similarity": "cosine"}
    create(
        collection, "vectors", "vectorSearch", {"fields": [vector, *({"type": "filter", "path": f} for f in filters)]}
    )


def vector_search(vector: Vectors, limit: int, candidates: int, where: Document | None = None) -> Document:
    options = {
        "index": "vectors",
        "path": "embedding",
        "limit": limit,
        "numCandidates": candidates,
        "filter": where or {},
    }
    return {"$vectorSearch": {**options, "queryVector": packed(vector)}}
