import subprocess

import pytest
from conftest import BINARY

from impossibledb import Client, errors
from impossibledb.testing import temporary_server


def test_a_temporary_server_and_the_advice_to_log_in():
    with temporary_server(binary=BINARY) as server, Client(server.url) as db:
        assert db.list_collections() == []
        command = [BINARY, "user", "create", "ada", "--role=admin", "--password-file=-", "--addr", server.url]
        subprocess.run(command, input=b"a test password", check=True)
        with pytest.raises(errors.AuthenticationError, match=r"client\.login"):
            db.list_collections()


def test_a_server_that_does_not_start():
    with pytest.raises(RuntimeError, match="choose 1 or 3"), temporary_server("--nodes=2", binary=BINARY):
        pass
