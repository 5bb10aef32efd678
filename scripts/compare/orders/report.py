"""The Markdown table of a run."""

from dataclasses import dataclass, field
from statistics import geometric_mean, median

from .trial import Kind, Step, Trial

# The geometric means and their targets, by the number of nodes.
MEANS: dict[int, list[tuple[str, list[Kind], float]]] = {
    1: [("steps", list(Kind), 1)],
    3: [("small reads", [Kind.SMALL_READ], 1.3), ("writes", [Kind.WRITE], 0.5)],
}
# The target of every figure beside an earlier build.
RELEASE_TARGET = 1.1


@dataclass
class Result:
    """The measured rounds of a step, by the system's name."""

    step: Step
    trials: dict[str, list[Trial]] = field(default_factory=dict)
    failure: str = ""  # why the figures are invalid

    def seconds(self, system: str) -> float:
        return median(trial.seconds for trial in self.trials[system])

    def cpu_seconds(self, system: str) -> float:
        return median(trial.cpu_seconds for trial in self.trials[system])

    def client_seconds(self, system: str) -> float:
        return median(trial.client_seconds for trial in self.trials[system])


def table(results: list[Result], resident_mib: dict[str, list[int]], nodes: int) -> str:
    """Returns the table. It has ratios and verdicts if both systems ran."""
    systems = list(resident_mib)
    compared = len(systems) == 2
    peer = systems[0]

    def judge(ratio: float, target: float) -> list[str]:
        return _judge(ratio, RELEASE_TARGET if peer == "release" else target)

    judged = [f"idb / {peer}", "Target", "Verdict"] if compared else []
    header = ["Step", *systems, *judged, *(f"Server CPU, {system}" for system in systems)]
    header += [f"Client CPU, {system}" for system in systems]
    rows = [header, ["---"] * len(header)]
    ratios: list[tuple[Kind, float]] = []
    for result in results:
        step = result.step
        if result.failure:
            rows.append([step.title, f"**{result.failure}**"])
            continue
        row = [step.title, *(figure(step, result.seconds(system)) for system in systems)]
        if compared:
            ratio = result.seconds("idb") / result.seconds(peer)
            row += judge(ratio, step.target)
            ratios.append((step.kind, ratio))
        row += [duration(result.cpu_seconds(system)) for system in systems]
        row += [duration(result.client_seconds(system)) for system in systems]
        rows.append(row)
    for title, kinds, target in MEANS[nodes]:
        if some := [ratio for kind, ratio in ratios if kind in kinds]:
            rows.append([f"Geometric mean of the {len(some)} {title}", "", "", *judge(geometric_mean(some), target)])
    row = ["Resident memory per node, at the end"]
    row += [f"{median(mib):,.0f} MiB ({min(mib):,}–{max(mib):,})" for mib in resident_mib.values()]
    if compared:
        row += judge(median(resident_mib["idb"]) / median(resident_mib[peer]), 1)
    rows.append(row)
    return "\n".join("| " + " | ".join(row + [""] * (len(header) - len(row))) + " |" for row in rows)


def figure(step: Step, seconds: float) -> str:
    return f"{1 / seconds:,.0f}/s" if step.rate else duration(seconds)


def duration(seconds: float) -> str:
    value, unit = (seconds, "s") if seconds >= 1 else (seconds * 1000, "ms")
    decimals = 0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.1 else 3
    return f"{value:.{decimals}f} {unit}"


def _judge(ratio: float, target: float) -> list[str]:
    return [f"{ratio:.2f}", f"{target:g}", "met" if ratio <= target else "**missed**"]
