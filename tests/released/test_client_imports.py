"""The names that a released ``anchor.client`` offers can still be imported.

Up to 0.9.0, those are all module paths, and all names without a leading underscore. Later releases
offer only what ``PUBLIC_PACKAGES`` export, as the manual's Python reference states.
"""

from __future__ import annotations

import ast
import importlib
import json
import subprocess
import sys
from collections import defaultdict

from tests.released.running import require_sources
from tests.released.versions import RELEASED, ROOT, UP_TO_VERSION_0_9, Released

PUBLIC_PACKAGES = ("anchor.client", "anchor.client.aio", "anchor.testing")

# Runs in a new process, so that the module is imported first, as in a user's program.
FIND_MISSING = """
import importlib, json, sys
module = importlib.import_module(sys.argv[1])
exec(f"import {sys.argv[1]}; assert {sys.argv[1]} is module")
print(json.dumps([name for name in sys.argv[2:] if not hasattr(module, name)]))
"""


def exported_names(source):
    """Return a module's ``__all__``."""
    (names,) = (
        ast.literal_eval(statement.value)
        for statement in ast.parse(source).body
        if isinstance(statement, ast.Assign) and ast.unparse(statement.targets[0]) == "__all__"
    )
    return names


def all_names(source):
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


def offered_names(released, sources):
    """Return the names that a release offers, by module."""
    files = client_modules(sources)
    if (testing := sources / "anchor/testing/__init__.py").exists():
        files["anchor.testing"] = testing
    if released in UP_TO_VERSION_0_9:
        return {module: all_names(path.read_text()) for module, path in files.items()}
    return {package: exported_names(files[package].read_text()) for package in PUBLIC_PACKAGES}


def test_a_later_release_offers_only_the_exported_names():
    later = Released("later", "HEAD", protocol=7)
    assert offered_names(later, ROOT) == {
        package: importlib.import_module(package).__all__ for package in PUBLIC_PACKAGES
    }


def test_released_module_paths_and_names_can_be_imported():
    """Each module is checked once, with the names that it had in any release."""
    names_by_module = defaultdict(set)
    for released in RELEASED:
        for module, names in offered_names(released, require_sources(released)).items():
            names_by_module[module].update(names)
    assert "Refused" in names_by_module["anchor.client.errors"]
    assert "Items" in names_by_module["anchor.client.aio"]
    assert "Node" in names_by_module["anchor.testing"]
    missing = [
        f"{module}.{name}"
        for module, names in names_by_module.items()
        for name in missing_names(module, sorted(names))
    ]
    assert missing == []
