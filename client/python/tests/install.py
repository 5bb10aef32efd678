"""`make install-test`: a new environment installs the SDK and runs the README's example."""

import re
import subprocess
import sys

import pytest
from conftest import ROOT, examples


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_install(source, node, tmp_path):
    wheel = max(ROOT.glob("dist/impossibledb-*.whl"), key=lambda path: path.stat().st_mtime)
    commit = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=ROOT, text=True).strip()
    requirement = wheel if source == "wheel" else f"git+{ROOT.as_uri()}@{commit}#subdirectory=client/python"
    env = {name: value for name, value in node.env.items() if name != "PYTHONPATH"}
    program = examples("client/python/README.md", node.url)

    def run(*command):
        return subprocess.check_output(command, cwd=tmp_path, env=env, text=True)

    run(sys.executable, "-m", "venv", "venv")
    run("venv/bin/pip", "install", "--quiet", requirement)
    assert run("venv/bin/python", "-c", program).splitlines() == re.findall(r"print\(.*  # (.*)", program)
    assert list(tmp_path.glob("venv/lib/*/site-packages/impossibledb/py.typed"))
