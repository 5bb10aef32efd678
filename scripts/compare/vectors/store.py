"""Checks that LangChain's MongoDBAtlasVectorSearch works unchanged."""

import zlib

from langchain_core.documents import Document as Passage
from langchain_core.embeddings import Embeddings
from langchain_mongodb import MongoDBAtlasVectorSearch
from langchain_mongodb.index import create_fulltext_search_index  # type: ignore[attr-defined]
from langchain_mongodb.retrievers import MongoDBAtlasFullTextSearchRetriever, MongoDBAtlasHybridSearchRetriever
from orders.data import Document
from orders.settings import ComparisonError
from pymongo import MongoClient

DIMENSIONS = 256


class WordCounts(Embeddings):
    """Texts are similar if they share words, so the expected results need no model."""

    def embed_query(self, text: str) -> list[float]:
        counts = [0.0] * DIMENSIONS
        for word in text.split():
            counts[zlib.crc32(word.encode()) % DIMENSIONS] += 1
        return counts

    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        return [self.embed_query(text) for text in texts]


def expect(what: str, found: list[Passage], *texts: str) -> None:
    if (got := tuple(passage.page_content for passage in found)) != texts:
        raise ComparisonError(f"LangChain's {what} returns {got}, want {texts}")


def check(client: MongoClient[Document]) -> None:
    collection = client.langchain.passages
    store = MongoDBAtlasVectorSearch(collection, WordCounts(), dimensions=DIMENSIONS, auto_create_index=True)
    coffee, tea, milk = "hot black coffee", "hot green tea", "cold milk"
    ids = store.add_texts([coffee, tea, milk], [{"year": 2020}, {"year": 2021}, {"year": 2022}])
    expect("search", store.similarity_search("hot coffee", k=2), coffee, tea)
    best, score = store.similarity_search_with_score(milk, k=1)[0]
    expect("search with scores", [best] if score > 0.999 else [], milk)
    expect("search by relevance", store.max_marginal_relevance_search("hot coffee", k=1), coffee)
    expect("lookup", store.get_by_ids(ids[1:2]), tea)

    store.create_vector_search_index(DIMENSIONS, filters=["year"], update=True, wait_until_complete=60)
    expect("filtered search", store.similarity_search("hot coffee", k=1, pre_filter={"year": {"$gt": 2020}}), tea)

    create_fulltext_search_index(collection, "words", "text", wait_until_complete=60)
    words = MongoDBAtlasFullTextSearchRetriever(collection=collection, search_index_name="words", search_field="text")
    expect("text search", words.invoke("milk"), milk)
    hybrid = MongoDBAtlasHybridSearchRetriever(vectorstore=store, search_index_name="words", k=1)
    expect("hybrid search", hybrid.invoke("green tea"), tea)

    store.delete(ids[:1])
    expect("search after a delete", store.similarity_search("hot coffee", k=1), tea)
    collection.drop()
    print("LangChain: MongoDBAtlasVectorSearch and its text and hybrid retrievers work")
