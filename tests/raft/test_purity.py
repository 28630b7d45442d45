"""The core uses no clock, disk, network or global randomness (pitfall 14)."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

import anchor.raft
from anchor.conventions import protocols

SOURCES = [*sorted(Path(anchor.raft.__file__).parent.glob("*.py")), Path(protocols.__file__)]
ALLOWED = {
    "__future__", "bisect", "collections", "dataclasses", "enum", "functools", "heapq",
    "itertools", "json", "math", "operator", "random", "struct", "types", "typing",
    "contextlib", "abc",
}  # fmt: skip


def imported(source: Path) -> set[str]:
    """Return the names of all modules that ``source`` imports, including deferred imports."""
    names: set[str] = set()
    for node in ast.walk(ast.parse(source.read_text())):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            names.add(node.module or "")
    return names


@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.stem)
def test_the_core_imports_no_io_modules(source: Path) -> None:
    for name in imported(source):
        own = name in {"anchor.raft", protocols.__name__} or name.startswith("anchor.raft.")
        assert own or name.split(".")[0] in ALLOWED, f"{source.name} imports {name}"


@pytest.mark.parametrize("source", SOURCES, ids=lambda source: source.stem)
def test_the_core_does_not_use_the_global_random_generator(source: Path) -> None:
    """``random`` is imported only for its type; the generator is an argument."""
    for node in ast.walk(ast.parse(source.read_text())):
        if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
            assert node.value.id != "random" or node.attr == "Random"
