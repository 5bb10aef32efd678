"""Programs that were written against a release find its names."""

import enum
import inspect
import os
from pathlib import Path

import impossibledb

FORMATS = Path(__file__).parents[3] / "testdata" / "formats"


def members(cls):
    """Yields the attributes and the annotated fields of a class, without those of the standard library's bases."""
    if issubclass(cls, enum.Enum):
        yield from cls.__members__
        return
    for base in cls.__mro__:
        if base.__module__.startswith("impossibledb"):
            yield from inspect.get_annotations(base)
            yield from vars(base)


def public_names():
    exported = {name: getattr(impossibledb, name) for name in impossibledb.__all__}
    for name, value in vars(impossibledb.errors).items():
        if inspect.isclass(value) and issubclass(value, Exception):
            exported[f"errors.{name}"] = value
    names = set(exported)
    for name, value in exported.items():
        if inspect.isclass(value):
            names.update(f"{name}.{member}" for member in members(value) if not member.startswith("_"))
    return names


def test_released_names_remain():
    names = public_names()
    if path := os.environ.get("IDB_TEST_NAMES"):
        Path(path).write_text("".join(f"{name}\n" for name in sorted(names)))
    released = {name for path in FORMATS.glob("names-python-*.txt") for name in path.read_text().split()}
    assert released
    assert sorted(released - names) == []
