"""Every module path and public module-level name of a released ``anchor.client`` still imports."""

from __future__ import annotations

import ast
import json
import subprocess
import sys

from tests.released.versions import ROOT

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
                for node in ast.walk(statement)
                if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
            }
            names |= set(ast.literal_eval(statement.value)) if "__all__" in targets else targets
    return sorted(name for name in names if not name.startswith("_"))


def missing_names(module, names):
    command = [sys.executable, "-c", FIND_MISSING, module, *names]
    return json.loads(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout)


def test_released_module_paths_and_names_can_be_imported(sources):
    names_by_module = {
        ".".join(path.relative_to(sources).with_suffix("").parts).removesuffix(".__init__"): (
            public_names(path.read_text())
        )
        for path in (sources / "anchor" / "client").rglob("*.py")
    }
    assert "Refused" in names_by_module["anchor.client.errors"]
    missing = [
        f"{module}.{name}"
        for module, names in names_by_module.items()
        for name in missing_names(module, names)
    ]
    assert missing == []
