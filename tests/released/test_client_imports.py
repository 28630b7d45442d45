"""The module paths and names of a released ``anchor.client`` can still be imported."""

from __future__ import annotations

import ast
import json
import subprocess
import sys

import pytest

from tests.released.versions import ROOT, SINCE_PROTOCOL_5

# Runs in a new process, so that the module is imported first, as in a user's program.
FIND_MISSING = """
import importlib, json, sys
module = importlib.import_module(sys.argv[1])
exec(f"import {sys.argv[1]}; assert {sys.argv[1]} is module")
print(json.dumps([name for name in sys.argv[2:] if not hasattr(module, name)]))
"""


def public_names(source):
    """Return the names that a module defines or lists in ``__all__``, without private ones."""
    names = set()
    for statement in ast.parse(source).body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names.add(statement.name)
        elif isinstance(statement, ast.Assign | ast.AnnAssign):
            targets = {
                node.id
                for target in getattr(statement, "targets", None) or [statement.target]
                for node in ast.walk(target)
                if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
            }
            names |= set(ast.literal_eval(statement.value)) if "__all__" in targets else targets
    return sorted(name for name in names if not name.startswith("_"))


def missing_names(module, names):
    command = [sys.executable, "-c", FIND_MISSING, module, *names]
    return json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)


def client_modules(sources):
    """Return the file of each module of the client."""
    return {
        ".".join(path.relative_to(sources).with_suffix("").parts).removesuffix(".__init__"): path
        for path in (sources / "anchor" / "client").rglob("*.py")
    }


def all_missing(names_by_module):
    return [
        f"{module}.{name}"
        for module, names in names_by_module.items()
        for name in missing_names(module, names)
    ]


def test_released_module_paths_and_names_can_be_imported(sources):
    names_by_module = {
        module: public_names(path.read_text()) for module, path in client_modules(sources).items()
    }
    assert "Refused" in names_by_module["anchor.client.errors"]
    assert all_missing(names_by_module) == []


@pytest.mark.parametrize("released", SINCE_PROTOCOL_5, ids=str)
def test_module_paths_and_exported_names_can_be_imported(sources):
    """The manuals of these releases guarantee only these, not the names in other modules."""
    names_by_module = {module: [] for module in client_modules(sources)}
    for package in "anchor.client", "anchor.client.aio", "anchor.testing":
        path = sources.joinpath(*package.split("."), "__init__.py")
        names_by_module[package] = public_names(path.read_text())
    assert "Items" in names_by_module["anchor.client.aio"]
    assert "Node" in names_by_module["anchor.testing"]
    assert all_missing(names_by_module) == []
