"""Installation with pip, with only the declared dependencies."""

from __future__ import annotations

import ast
import re
import sys
import tomllib
from importlib.metadata import packages_distributions
from typing import TYPE_CHECKING

from tests.packaging.conftest import PYTHON, ROOT, copy_checkout, run, serve

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

AUTHOR = ("-c", "user.name=tests", "-c", "user.email=tests@localhost")


def test_nodes_installed_from_a_git_url_serve(tmp_path: Path) -> None:
    """After ``pip install git+URL`` in a new environment, ``anchor`` starts a cluster."""
    copy_checkout(tmp_path / "checkout")
    git = ("git", "-C", tmp_path / "checkout")
    run(*git, "init", "--quiet")
    run(*git, "add", "--all")
    run(*git, *AUTHOR, "commit", "--quiet", "--message=as it is now")

    run(PYTHON, "-m", "venv", "--without-pip", tmp_path / "new")  # use this environment's pip
    pip = (sys.executable, "-m", "pip", "--python", tmp_path / "new/bin/python")
    run(*pip, "install", "--no-compile", f"git+file://{tmp_path}/checkout")
    serve(tmp_path / "new/bin/anchor", directory=tmp_path)
    run(tmp_path / "new/bin/anchor", "help", "backups")  # the manual is installed, too


def test_every_imported_package_is_a_declared_dependency() -> None:
    """A transitive dependency could disappear with the next version of its parent."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = {re.split(r"[\[=]", each)[0] for each in project["dependencies"]}
    owners = {
        name: {each.replace("_", "-") for each in distributions}
        for name, distributions in packages_distributions().items()
    }
    imported = {name for path in (ROOT / "anchor").rglob("*.py") for name in imports(path)}
    third_party = imported - sys.stdlib_module_names - {"anchor"}
    assert {"gevent", "google", "prometheus_client"} <= third_party
    assert {name for name in third_party if not declared & owners[name]} == set()


def imports(path: Path) -> Iterator[str]:
    """Yield the top-level packages that a module imports outside ``TYPE_CHECKING``."""
    pending: list[ast.AST] = [ast.parse(path.read_bytes())]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            pending += node.orelse
            continue
        pending += (each for each in ast.iter_child_nodes(node) if not isinstance(each, ast.expr))
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        if isinstance(node, ast.ImportFrom) and node.module and not node.level:
            yield node.module.partition(".")[0]
