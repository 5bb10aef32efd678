"""Runs the steps. The exit status is 1 if one misses its target."""

import sys

from orders.settings import ComparisonError, from_environment

from . import nodes, search

STEPS = {"nodes": nodes.measure, "search": search.measure}


def main() -> bool:
    settings = from_environment()
    steps = settings.steps or list(STEPS)
    if unknown := set(steps) - set(STEPS):
        raise ComparisonError(f"STEPS has {sorted(unknown)}: want some of {list(STEPS)}")
    met = [STEPS[step](settings) for step in steps]
    return all(met)


if __name__ == "__main__":
    try:
        sys.exit(0 if main() else 1)
    except ComparisonError as error:
        sys.exit(f"scale: {error}")
