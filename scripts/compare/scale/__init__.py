"""Measures how costs grow with the nodes and with the documents. See README.md."""
