"""Compares idb with a MongoDB replica set on an order database. See README.md."""
