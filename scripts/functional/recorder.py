"""A pytest plugin that run.py loads into the suite: it selects tests and records their results.

FUNCTIONAL_TESTS names a JSON file that maps test files to test IDs (null: all of them).
FUNCTIONAL_RESULTS names the file that gets one JSON line for each test. Tests that it has are skipped.
If the server has crashed, pytest exits with code 2, and run.py continues on a new one.
"""

import gc
import importlib
import json
import os
import sys
from collections.abc import Generator
from pathlib import Path

import pytest

wanted: dict[str, list[str] | None] = json.loads(Path(os.environ["FUNCTIONAL_TESTS"]).read_text())
results = Path(os.environ["FUNCTIONAL_RESULTS"])


def pytest_configure() -> None:
    gc.set_threshold(100_000)
    suite = vars(sys.modules["documentdb_tests.conftest"])
    # Both servers get the tests of a replica set on localhost that has no search process (mongot).
    profiles = sys.modules["documentdb_tests.framework.preconditions"]._CAPABILITIES_BY_PROFILE
    suite["detect_capabilities"] = lambda *_: profiles["mongodb", "replica_set"] - {"search", "remote_target"}
    suite["ensure_initiated"] = lambda _: None
    # These check the style of the suite's own files.
    for name in "validate_python_files_in_tests", "validate_test_format", "validate_marker_reasons":
        suite[name] = lambda _: []
    suite["exceeds_size_limit"] = lambda _: False
    # Assertions format their message even if they pass, and pprint needs seconds for a large value.
    vars(importlib.import_module("documentdb_tests.framework.assertions"))["_truncate_repr"] = lambda v: repr(v)[:1000]
    # The collection's database is dropped right afterwards.
    suite["fixtures"].cleanup_collection = lambda *_: None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    done = {json.loads(line)["id"] for line in results.read_text().splitlines()}
    items[:] = [item for item in items if (ids := wanted[str(item.path)]) is None or item.nodeid in ids]
    items[:] = [item for item in items if item.nodeid not in done]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if call.excinfo and call.excinfo.typename in ("ServerSelectionTimeoutError", "ConnectionError"):
        item.session.shouldstop = "the server has crashed"
        if item is not item.session.items[0]:  # an earlier test may be the cause
            return report
    if call.when == "call" or call.when == "setup" and not report.passed:
        result = {"id": item.nodeid, "outcome": report.outcome if call.excinfo else "passed"}
        if item.get_closest_marker("xfail"):  # a known defect of MongoDB
            result["outcome"] = "skipped"
        elif call.excinfo and report.failed:
            result["error"] = f"{call.excinfo.typename}: {call.excinfo.value}"[:2500]
            parameters = item.callspec.params if hasattr(item, "callspec") else {}
            result["case"] = repr([v for name, v in parameters.items() if name != "engine_client"])[:2500]
        with results.open("a") as out:
            print(json.dumps(result), file=out)
    return report
