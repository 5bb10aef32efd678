"""Compares idb with MongoDB on several workloads. See README.md."""
