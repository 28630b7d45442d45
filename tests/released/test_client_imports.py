"""The module paths and names of a released ``anchor.client`` can still be imported."""

from __future__ import annotations

import ast
import json
import subprocess
import sys
from collections import defaultdict

from tests.released.running import require_sources
from tests.released.versions import RELEASED, ROOT, SINCE_PROTOCOL_5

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


def test_released_module_paths_and_names_can_be_imported():
    """Each module is checked once, with the names that it had in any release."""
    names_by_module = defaultdict(set)
    for released in RELEASED:
        sources = require_sources(released)
        files = client_modules(sources)
        if released in SINCE_PROTOCOL_5:
            files["anchor.testing"] = sources / "anchor/testing/__init__.py"
        for module, path in files.items():
            names_by_module[module].update(public_names(path.read_text()))
    assert "Refused" in names_by_module["anchor.client.errors"]
    assert "Items" in names_by_module["anchor.client.aio"]
    assert "Node" in names_by_module["anchor.testing"]
    missing = [
        f"{module}.{name}"
        for module, names in names_by_module.items()
        for name in missing_names(module, sorted(names))
    ]
    assert missing == []
