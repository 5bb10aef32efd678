"""A pytest plugin (-p redirect) that sends localhost:27017 to 127.0.0.1:$SUITE_PORT.

Some tests name other hosts and ports. Their connections fail here, before a lookup or a packet leaves the process.
"""

import os
import socket
import sys
from functools import partialmethod

import pymongo

SERVER = ("127.0.0.1", int(os.environ["SUITE_PORT"]))
getaddrinfo = socket.getaddrinfo


def lookup(host, port, *args, **options):
    if host not in ("localhost", "127.0.0.1") or int(port or 0) not in (27017, SERVER[1]):
        raise socket.gaierror(f"the suite cannot reach {host}:{port}")
    return getaddrinfo(*SERVER, *args, **options)


def guard(event, args):
    if event in ("socket.connect", "socket.sendto") and args[1] != SERVER:
        raise ConnectionRefusedError(f"the suite cannot reach {args[1]}")


socket.getaddrinfo = lookup
sys.addaudithook(guard)

# MongoEngine's tests expect a client to stay at the address that it was given, as it does with a standalone server.
pymongo.MongoClient.__init__ = partialmethod(pymongo.MongoClient.__init__, directConnection=True)


def pytest_collection_modifyitems(items):
    """Runs the tests that create users last: the first user turns on idb's authentication for all later tests."""
    items.sort(key=lambda item: item.name in ("test_connect_uri", "test_connect_uri_with_authsource"))
