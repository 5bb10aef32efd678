"""Runs the `core` tests of github.com/documentdb/functional-tests on MongoDB and on idb, and compares them.

The test files run in shuffled batches, each on a new server with its data in memory.
MongoDB's results are kept for the next run with the same suite and server version.
"""

import argparse
import hashlib
import json
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pymongo

CORE = "compatibility/tests/core/"
BATCH_FILES = 100
TARGET = 0.95
MEMORY = "/dev/shm" if os.path.isdir("/dev/shm") else None
UNUSED_PLUGINS = "cacheprovider faulthandler logging threadexception tmpdir unittest unraisableexception warnings"

Results = dict[str, dict[str, str]]  # by test ID
Selection = dict[str, list[str] | None]  # test IDs by file; None: all
Server = Callable[[Path], AbstractContextManager[str]]  # takes a directory, yields a connection string


@contextmanager
def process(command: list[str], log: Path) -> Iterator[None]:
    with log.open("w") as out:
        server = subprocess.Popen(command, stdout=out, stderr=out)
    try:
        yield
    finally:
        ended = server.poll()
        server.kill()
        server.wait()
        if ended is not None:
            print(f"{command[0]} exited with code {ended}:", log.read_text()[-4000:], sep="\n", file=sys.stderr)


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError("the server did not start")
        time.sleep(0.1)


def free_ports(n: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(n)]


def idb_server(program: str) -> Server:
    @contextmanager
    def start(data: Path) -> Iterator[str]:
        client, peer, http, mongo = (f"127.0.0.1:{port}" for port in free_ports(4))
        command = [program, "node", "--id", "n1", "--data", str(data / "idb"), "--log-level", "error"]
        command += ["--client-addr", client, "--peer-addr", peer, "--http-addr", http, "--mongo-addr", mongo]
        with process(command, data / "log"):
            # Every test creates and drops a collection, which costs less with few groups and partitions.
            init = ["init", "--nodes", client, "--shards", "2", "--partitions", "7"]
            for arguments in init, ["settings", "--addr", client, "--insertion-order"]:
                subprocess.run([program, "cluster", *arguments], check=True, stdout=subprocess.DEVNULL)
            yield f"mongodb://{mongo}/?"

    return start


def mongod_server(program: str) -> Server:
    @contextmanager
    def start(data: Path) -> Iterator[str]:
        (port,) = free_ports(1)
        command = [program, "--dbpath", str(data), "--port", str(port), "--bind_ip", "127.0.0.1", "--nounixsocket"]
        command += ["--replSet", "rs0", "--oplogSize", "990", "--wiredTigerCacheSizeGB", "1", "--quiet"]
        uri = f"mongodb://127.0.0.1:{port}/?directConnection=true"
        client: pymongo.MongoClient[dict[str, Any]]
        with process(command, data / "log"):
            with pymongo.MongoClient(uri, serverSelectionTimeoutMS=120_000) as client:
                members = [{"_id": 0, "host": f"127.0.0.1:{port}"}]
                client.admin.command("replSetInitiate", {"_id": "rs0", "members": members})
                wait_for(lambda: client.admin.command("hello")["isWritablePrimary"])
            yield uri + "&"

    return start


def read(path: Path) -> Results:
    lines = path.read_text().splitlines() if path.exists() else []
    return {result["id"]: result for result in map(json.loads, lines)}


def run_pytest(suite: Path, uri: str, selection: Selection, results: Path) -> bool:
    """Runs the selected tests that have no result yet. Returns False if the server crashed before the last."""
    tests = results.with_name("tests.json")
    tests.write_text(json.dumps({str(suite / file): ids for file, ids in selection.items()}))
    env = {"FUNCTIONAL_TESTS": str(tests), "FUNCTIONAL_RESULTS": str(results)}
    env["PYTHONPATH"] = os.pathsep.join([str(Path(__file__).resolve().parent), str(suite.parent)])
    command = [sys.executable, "-m", "pytest", "-p", "recorder"]
    command += [f"-pno:{plugin}" for plugin in UNUSED_PLUGINS.split()]
    command += ["-o", "addopts=", "-o", "timeout=120", "-o", "timeout_method=signal"]
    command += ["-qq", "--tb=no", "-rN", "--assert=plain", "--capture=no", "--disable-warnings"]
    command += ["--engine-name=mongodb", f"--connection-string={uri}serverSelectionTimeoutMS=5000"]
    before = results.stat().st_size
    done = subprocess.run(command + sorted(selection), cwd=suite, env=os.environ | env, capture_output=True)
    if done.returncode == 2 and results.stat().st_size > before:
        return False
    if done.returncode not in (0, 1, 5):  # passed, failed, nothing selected
        raise RuntimeError(f"pytest failed:\n{(done.stdout + done.stderr).decode()[-8000:]}")
    return True


def run(suite: Path, server: Server, selection: Selection, results: Path, jobs: int) -> None:
    """Runs the selected tests, and appends their results to a file."""

    def run_batch(files: list[str]) -> None:
        with tempfile.TemporaryDirectory(prefix="functional-", dir=MEMORY) as name:
            out, complete = Path(name, "results"), False
            out.touch()
            while not complete:
                with tempfile.TemporaryDirectory(dir=name) as data, server(Path(data)) as uri:
                    complete = run_pytest(suite, uri, {file: selection[file] for file in files}, out)
            with results.open("ab", buffering=0) as all_results:
                all_results.write(out.read_bytes())

    files = sorted(selection)
    random.Random(0).shuffle(files)
    batches = [files[i : i + BATCH_FILES] for i in range(0, len(files), BATCH_FILES)]
    with ThreadPoolExecutor(jobs) as pool:
        for i, _ in enumerate(pool.map(run_batch, batches)):
            print(f"{results.name}: batch {i + 1} of {len(batches)}", file=sys.stderr)


def select(ids: Iterable[str]) -> Selection:
    files: defaultdict[str, list[str]] = defaultdict(list)
    for test in ids:
        files[test.split("::")[0]].append(test)
    return dict(files)


def area(test: str) -> str:
    folders = test.split("::")[0].removeprefix(CORE).replace("-", "_").split("/")[:-1]
    return "/".join(folders[: 2 if folders[0] == "operator" else 1])


def cause(result: dict[str, str]) -> str:
    """Reduces a failure to a text that similar failures share."""
    error = result.get("error", "no result")
    folder = result["id"].split("::")[0].removeprefix(CORE).rsplit("/", 1)[0]
    if re.search(r"\$where|\$function|\$accumulator|mapReduce", error + result.get("case", "")):
        return "server-side JavaScript"
    if "oplog" in (error + result["id"]).lower():
        return "the oplog"
    if "[UNEXPECTED_SUCCESS]" in error:
        return f"no error in {folder}"
    if "[ERROR_MISMATCH]" in error:
        return f"another error code in {folder}"
    if "_MISMATCH]" in error:
        return f"another result in {folder}"
    message = error.split("'msg':")[-1].split(", full error")[0]
    return re.sub(r"(test|coll)_master_[\w.]+|\d+", "…", " ".join(message.split()))[:110]


def report(mongodb: Results, idb: Results) -> bool:
    expected = [test for test, result in mongodb.items() if result["outcome"] == "passed"]
    failed = [idb.get(test, {"id": test}) for test in expected if idb.get(test, {}).get("outcome") != "passed"]
    for text, n in Counter(map(cause, failed)).most_common():
        print(f"{n:6} {text}")
    totals, failures = Counter(map(area, expected)), Counter(area(result["id"]) for result in failed)
    rows = [(f"`{name}`", totals[name], failures[name]) for name in sorted(totals)]
    print("\n| Area | MongoDB passes | idb passes | Share |\n|---|---|---|---|")
    for name, total, lost in [*rows, ("All", len(expected), len(failed))]:
        print(f"| {name} | {total:,} | {total - lost:,} | {1 - lost / total:.1%} |")
    return len(failed) <= (1 - TARGET) * len(expected)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--suite", type=Path, required=True, help="a checkout of the suite")
    parser.add_argument("--idb", required=True, help="the idb program")
    parser.add_argument("--mongod", required=True, help="the mongod program")
    parser.add_argument("--out", type=Path, required=True, help="the directory for results")
    parser.add_argument("--jobs", type=int, default=2, help="batches that run at once")
    parser.add_argument("--only", default="", help="a regular expression for the paths of test files")
    parser.add_argument("--failed", action="store_true", help="repeat only the tests that idb failed last time")
    parser.add_argument("--quick", action="store_true", help="assume that MongoDB passes the tests that idb passes")
    args = parser.parse_args()

    suite = args.suite.resolve() / "documentdb_tests"
    paths = sorted((suite / CORE).rglob("test_*.py"))
    files = {file for path in paths if re.search(args.only, file := str(path.relative_to(suite)))}
    if not files:
        parser.error(f"no test files in {suite / CORE} match")
    digest = hashlib.sha256(subprocess.check_output([args.mongod, "--version"]))
    for path in paths:
        digest.update(path.read_bytes())
    args.out.mkdir(parents=True, exist_ok=True)
    results = args.out / "idb.jsonl"
    baseline = args.out / f"mongodb-{digest.hexdigest()[:12]}{'-quick' if args.quick else ''}.jsonl"

    def read_selected(path: Path) -> Results:
        return {test: result for test, result in read(path).items() if test.split("::")[0] in files}

    def failures() -> set[str]:
        return {test for test, result in read_selected(results).items() if result["outcome"] == "failed"}

    if not args.failed:
        results.unlink(missing_ok=True)
    run(suite, idb_server(args.idb), select(failures()) if args.failed else dict.fromkeys(files), results, args.jobs)
    idb, known = read_selected(results), read(baseline).keys()
    missing = select(failures() - known) if args.quick else dict.fromkeys(files - select(known).keys())
    run(suite, mongod_server(args.mongod), missing, baseline, args.jobs)
    mongodb = (idb if args.quick else {}) | read_selected(baseline)
    sys.exit(0 if report(mongodb, idb) else 1)


if __name__ == "__main__":
    main()
