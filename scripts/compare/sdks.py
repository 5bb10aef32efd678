"""Runs `make bench` of each SDK on one cluster. The exit status is 1 if one fails."""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from orders.clusters import HOST, Idb
from orders.settings import ComparisonError, from_environment

SDKS = ["typescript", "python", "rust"]
CLIENT = Path(__file__).resolve().parents[2] / "client"


def main() -> bool:
    names = os.environ.get("CLIENTS", "").replace(",", " ").split() or SDKS
    if set(names) - set(SDKS):
        raise ComparisonError(f"CLIENTS must have some of {SDKS}")
    settings = from_environment()
    with ExitStack() as stack:
        cluster = Idb(settings, stack)
        cluster.start()
        env = os.environ | {
            "IDB": str(Path(settings.idb).resolve()),
            "IDB_URL": "idb://" + ",".join(f"{HOST}:{Idb.CLIENT_PORT + node}" for node in cluster.nodes),
            "IDB_TEST_MONGO_URL": f"mongodb://{','.join(cluster.endpoints())}/",
        }
        runs = [subprocess.run(["make", "-s", "-C", CLIENT / name, "bench"], env=env, check=False) for name in names]
    return all(run.returncode == 0 for run in runs)


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except ComparisonError as error:
        sys.exit(f"sdks: {error}")
