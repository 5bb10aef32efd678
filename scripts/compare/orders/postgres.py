"""A PostgreSQL server on the loopback interface."""

import os
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

import psycopg

from .clusters import HOST
from .settings import ComparisonError

PG_PORT = 25650


def start_postgres(programs: Path, stack: ExitStack, memory_mib: int = 512) -> psycopg.Connection[tuple[int]]:
    directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="postgres-"))
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL does not run as root
    if user:
        subprocess.run(["chown", user, directory], check=True)

    def run(program: str, *arguments: str) -> None:
        command = [str(programs / program), "-D", directory, *arguments]
        if subprocess.run(command, user=user, cwd=directory, stdout=subprocess.DEVNULL, check=False).returncode != 0:
            raise ComparisonError(f"{' '.join(command)} failed")

    run("initdb", "--username=postgres", "--auth=trust")
    options = f"-h {HOST} -p {PG_PORT} -k '' -c shared_buffers={memory_mib}MB -c maintenance_work_mem={memory_mib}MB"
    run("pg_ctl", "start", "-o", options, "-l", f"{directory}/log")
    stack.callback(run, "pg_ctl", "stop", "-m", "immediate")
    return stack.enter_context(psycopg.connect(host=HOST, port=PG_PORT, user="postgres", autocommit=True))
