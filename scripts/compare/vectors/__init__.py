"""Compares idb's vector search with pgvector's HNSW index. README.md, one folder up, describes the run."""
