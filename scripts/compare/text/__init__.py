"""Measures full-text search on SciFact. See README.md."""
