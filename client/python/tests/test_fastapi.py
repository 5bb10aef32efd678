import json
import os
import socket
import subprocess
import sys

import httpx
import pytest
from conftest import ROOT


@pytest.fixture
def bank(node):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        app = [f"--app-dir={ROOT}/client/python/examples/fastapi", "bank:app"]
        command = [sys.executable, "-m", "uvicorn", f"--fd={listener.fileno()}", *app]
        server = subprocess.Popen(command, env=os.environ | {"IDB_URL": node.url}, pass_fds=[listener.fileno()])
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    try:
        with httpx.Client(base_url=url, timeout=60, trust_env=False) as client:
            yield client
    finally:
        server.kill()
        server.wait()


def test_bank(bank):
    for id, cents, status in [("ada", 500, 201), ("bob", 100, 201), ("bob", 9, 409), ("eve", -1, 422)]:
        assert bank.put(f"/accounts/{id}", json={"owner": id, "cents": cents}).status_code == status

    def transfer(id, target, cents):
        return bank.put(f"/transfers/{id}", json={"source": "ada", "target": target, "cents": cents}).status_code

    with bank.stream("GET", "/richest") as response:
        events = (json.loads(line.removeprefix("data: ")) for line in response.iter_lines() if line)
        assert next(events) == [{"owner": "ada", "cents": 500}, {"owner": "bob", "cents": 100}]
        assert [transfer("t1", "bob", 300), transfer("t1", "bob", 300), transfer("t1", "bob", 1)] == [200, 200, 409]
        assert next(events) == [{"owner": "bob", "cents": 400}, {"owner": "ada", "cents": 200}]
    assert [transfer("t2", "bob", 201), transfer("t3", "nobody", 1)] == [409, 404]
    assert [version["cents"] for version in bank.get("/accounts/ada/history").json()] == [200, 500]
    assert bank.get("/accounts/bob").json()["cents"] == 400
    assert bank.get("/accounts/nobody").status_code == 404
