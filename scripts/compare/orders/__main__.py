"""Runs the comparison. The table goes to standard output, and each round to standard error."""

import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

from pymongo.errors import PyMongoError

from . import native, posts, report, spark, steps, ycsb
from .clusters import Cluster, Idb, MongoDB, Release
from .settings import ComparisonError, Settings, from_environment
from .trial import Kind, Step, Trial
from .turns import Turns

IDLE_CORES = 0.15
WORKLOADS = {
    "orders": steps.WORKLOAD,
    "posts": posts.WORKLOAD,
    "ycsb": ycsb.WORKLOAD,
    "native": native.WORKLOAD,
    "spark": spark.WORKLOAD,
}
SYSTEMS: dict[str, type[Cluster]] = {"mongodb": MongoDB, "release": Release, "idb": Idb}


def main() -> int:
    settings = from_environment()
    if settings.workload not in WORKLOADS:
        raise ComparisonError(f"unknown workload {settings.workload}: the workloads are {' '.join(WORKLOADS)}")
    named = {step.name: step for step in WORKLOADS[settings.workload].steps}
    for name in settings.steps + settings.profile:
        if name not in named:
            raise ComparisonError(f"unknown step {name}: the steps are {' '.join(named)}")
    chosen = [s for s in named.values() if s.kind is Kind.LOAD or not settings.steps or s.name in settings.steps]
    if settings.nodes == 1 and "mongodb" in settings.peers and not settings.steps:
        chosen = [s for s in chosen if s.name != "transactions"]  # a standalone MongoDB has none

    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # unwinds the stack, which ends the servers
    results = [report.Result(step) for step in chosen]
    loads = [result for result in results if result.step.kind is Kind.LOAD]
    for number in range(settings.rounds, 1, -1):  # a load needs empty clusters, and the other steps follow round 1
        with ExitStack() as stack:
            clusters = start(settings, stack)
            for result in loads:
                measure(settings, clusters, result, [number])
    with ExitStack() as stack:
        clusters = start(settings, stack)
        for result in results:
            measure(settings, clusters, result, rounds_of(settings, result.step))
        print(describe(settings, clusters), end="\n\n")
        resident_mib = {cluster.name: cluster.resident_mib() for cluster in clusters}
        print(report.table(results, resident_mib, settings.nodes), flush=True)
        for cluster in clusters:
            if isinstance(cluster, Idb):
                for name in settings.profile:
                    profile(settings, cluster, named[name])
    return 1 if any(result.failure for result in results) else 0


def start(settings: Settings, stack: ExitStack) -> list[Cluster]:
    clusters = [SYSTEMS[peer](settings, stack) for peer in settings.peers]
    for cluster in clusters:
        cluster.start()
    return clusters


def rounds_of(settings: Settings, step: Step) -> range:
    """Returns the rounds that run on the same clusters."""
    first = 0 if step.kind in (Kind.READ, Kind.SMALL_READ) else 1
    last = 1 if step.kind is Kind.LOAD else settings.rounds
    return range(first, last + 1)


def measure(settings: Settings, clusters: list[Cluster], result: report.Result, rounds: Sequence[int]) -> None:
    """Adds rounds to a step's result. The systems alternate in going first, and round 0 is a warm-up."""
    step = result.step
    for number in rounds:
        answers = []
        ordered = clusters if number % 2 else clusters[::-1]
        for trial, answer in run_round(settings, ordered, step, number, idle_wait=10 if number == rounds[0] else 1):
            cluster = trial.cluster
            try:
                answers.append(answer.result())
            except PyMongoError as error:
                if step.kind is Kind.LOAD:
                    raise
                log(f"{step.name}: {cluster.name}: {error}")
                result.failure = f"{cluster.name} failed"
                return
            if number > 0:
                result.trials.setdefault(cluster.name, []).append(trial)
            log(
                f"{step.name:16} round {number}  {cluster.name:8} {report.figure(step, trial.seconds):>10}"
                f"  server CPU {report.duration(trial.cpu_seconds):>9}"
            )
        if answers[0] != answers[-1]:
            result.failure = "answers differ"
            log(f"{step.name}: the answers differ: {difference(answers[0], answers[-1])}")


def run_round(
    settings: Settings, clusters: list[Cluster], step: Step, number: int, idle_wait: int
) -> list[tuple[Trial, Future[object]]]:
    """Runs a step on each system, and only on one at a time."""
    turns = Turns(cluster.name for cluster in clusters)
    trials = [Trial(settings, cluster, step, number, turns.pass_on) for cluster in clusters]

    def run(trial: Trial) -> object:
        with turns.take(trial.cluster.name):
            await_idle(clusters, idle_wait)
            return step.run(trial)

    with ThreadPoolExecutor(len(trials)) as pool:
        return [(trial, pool.submit(run, trial)) for trial in trials]


def await_idle(clusters: list[Cluster], seconds: int) -> None:
    """Waits up to that long for background work to end, which would slow the other system."""
    for _ in range(10 * seconds):
        before = sum(cluster.cpu_seconds() for cluster in clusters)
        time.sleep(0.1)
        if sum(cluster.cpu_seconds() for cluster in clusters) - before < 0.1 * IDLE_CORES:
            return


def difference(a: object, b: object) -> str:
    """Describes the first difference between two unequal answers."""
    if isinstance(a, list | tuple) and isinstance(b, list | tuple):
        if len(a) != len(b):
            return f"{len(a)} and {len(b)} elements"
        return next(difference(x, y) for x, y in zip(a, b, strict=True) if x != y)
    return f"{a!r} and {b!r}"


def profile(settings: Settings, idb: Idb, step: Step) -> None:
    """Repeats a step while all nodes are profiled. It runs last, so it affects no figure or answer."""
    paths = {node: idb.directory / f"{step.name}-n{node}.pprof" for node in idb.nodes}
    with ThreadPoolExecutor(len(paths)) as pool:
        profiles = [pool.submit(idb.save_cpu_profile, node, path) for node, path in paths.items()]
        numbers = count(settings.rounds + 1)
        while not all(p.done() for p in profiles):
            step.run(Trial(settings, idb, step, next(numbers), pass_on=lambda: None))
        for p in profiles:
            p.result()
    log(f"go tool pprof -top {idb.directory}/{step.name}-n*.pprof")


def describe(settings: Settings, clusters: list[Cluster]) -> str:
    parts = [WORKLOADS[settings.workload].describe(settings), "one node" if settings.nodes == 1 else "three nodes"]
    parts.append(f"{settings.cache_mib} MiB of cache per node")
    parts += [f"MongoDB {c.client.server_info()['version']}" for c in clusters if isinstance(c, MongoDB)]
    if arguments := settings.init_args + settings.node_args:
        parts.append(f"idb with `{' '.join(arguments)}`")
    return f"{', '.join(parts)}. Rounds: {settings.rounds}."


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ComparisonError, PyMongoError, OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"orders: {error}")
