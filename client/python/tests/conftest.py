import contextlib
import itertools
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from impossibledb import Client

ROOT = Path(__file__).parents[3]
BINARY = os.environ.get("IDB_TEST_BINARY", ROOT / "bin" / "idb")

_names = itertools.count()


class Node:
    """One `idb dev` on free ports."""

    def __init__(self, directory, *flags):
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("IDB_")}
        command = [BINARY, "dev", "--shards=3", "--port=0", f"--data={directory}", *flags]
        self.process = subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output = ""
        for line in self.process.stdout:
            output += line.decode()
            if found := re.search(r"export IDB_ADDR='?([^'\s]+)", output):
                self.url = found[1] if "://" in found[1] else "idb://" + found[1]
                return
        raise RuntimeError(f"idb dev did not start: {output}")

    def cli(self, *arguments, input=None):
        env = self.env | {"IDB_ADDR": self.url}
        done = subprocess.run([BINARY, *arguments], env=env, input=input, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    @contextlib.contextmanager
    def paused(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)
        try:
            yield
        finally:
            self.process.send_signal(signal.SIGCONT)

    def close(self):
        self.process.kill()
        self.process.communicate()


def examples(page, url):
    """Returns the Python blocks of a page as one program for the node at url."""
    blocks = re.findall(r"^```py\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
    assert blocks
    return "\n".join(blocks).replace("idb://127.0.0.1:7400", url)


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    with contextlib.closing(Node(tmp_path_factory.mktemp("node"))) as node:
        yield node


@pytest.fixture
def db(node):
    with Client(node.url) as client:
        yield client


@pytest.fixture
def name():
    return f"c{next(_names)}"


@pytest.fixture
def docs(db, name):
    return db.collection(name)


@pytest.fixture
def anyio_backend():
    return "asyncio"
