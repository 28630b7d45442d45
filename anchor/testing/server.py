"""Finds the server program, and builds the environment that it runs in."""

from __future__ import annotations

import importlib.util
import os
import shutil
import site
import sys
import zipfile
from contextvars import ContextVar
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from anchor.testing.errors import ServerError

if TYPE_CHECKING:
    from collections.abc import Mapping

BINARY_VARIABLE = "ANCHOR_BINARY"

base_environment: ContextVar[Mapping[str, str]] = ContextVar("base_environment")
"""Replaces ``os.environ`` while a fixture creates its nodes."""

_SERVER_MODULES = ("anchor.cli", "falcon", "gevent", "gunicorn", "hpack", "rocksdict")

# Variables that are meant for the calling process: its own anchor settings, its service manager,
# and its interpreter's and coverage tool's options.
_DROPPED_PREFIXES = (
    "ANCHOR_", "NOTIFY_SOCKET", "WATCHDOG_", "JOURNAL_STREAM", "PYTHON", "COVERAGE_", "COV_CORE_",
)  # fmt: skip
# These decide where Python finds modules and bytecode. PYTHONDONTWRITEBYTECODE is not among them,
# because every node would then compile the server again, which takes longer than its start.
_KEPT = {"PYTHONHOME", "PYTHONNOUSERSITE", "PYTHONPATH", "PYTHONPYCACHEPREFIX", "PYTHONUSERBASE"}


class Server(NamedTuple):
    """The command that runs the server, without a node's flags, and its environment."""

    command: list[str]
    environment: dict[str, str]


def find_server(binary: str | os.PathLike[str] | None) -> Server:
    """Return ``binary``, ``$ANCHOR_BINARY``, the installed server, or the one on ``PATH``."""
    if sys.platform == "win32":
        raise ServerError("anchor's nodes do not run on Windows; run this in WSL")
    variables = base_environment.get(os.environ)
    search_path = variables.get("PATH")
    environment = {
        name: value
        for name, value in variables.items()
        if name in _KEPT or not (name.startswith(_DROPPED_PREFIXES) or _is_proxy(name))
    }
    if binary is not None:
        return Server(_command_for(os.fspath(binary), "binary", search_path), environment)
    if named := variables.get(BINARY_VARIABLE):
        return Server(_command_for(named, BINARY_VARIABLE, search_path), environment)
    missing = [name for name in _SERVER_MODULES if importlib.util.find_spec(name) is None]
    if not missing:
        # The caller may have imported this package from a directory that only it searches.
        root = str(Path(__file__).absolute().parents[2])
        if root not in {*site.getsitepackages(), site.getusersitepackages()}:
            paths = filter(None, (root, environment.get("PYTHONPATH")))
            environment["PYTHONPATH"] = os.pathsep.join(paths)
        return Server([interpreter(), "-P", "-m", "anchor"], environment)
    if found := shutil.which("anchor.pyz", path=search_path) or _installed_tool(variables):
        return Server([str(Path(found).absolute())], environment)
    raise ServerError(
        f"the anchor server is not installed (there is no module {missing[0]}, and PATH has "
        "neither anchor.pyz nor this project's anchor). In a checkout of anchor, run "
        f"`python3 build_zipapp.py` and set {BINARY_VARIABLE} to the path of anchor.pyz, or run "
        "`uv tool install --python 3.14 .`."
    )


def _installed_tool(variables: Mapping[str, str]) -> str | None:
    """Return the ``anchor`` on ``PATH`` that belongs to a virtual environment with the server.

    ``uv tool`` and pipx link to such a script. Other projects have a program of this name too, so
    none is run to identify it.
    """
    for directory in os.get_exec_path(variables):
        if found := shutil.which("anchor", path=directory):
            root = Path(found).resolve().parent.parent
            has_server = any(root.glob("lib/python*/site-packages/anchor/raft"))
            if has_server and (root / "pyvenv.cfg").exists():
                return found
    return None


def interpreter() -> str:
    """Return the path of Python. In uWSGI or mod_wsgi, ``sys.executable`` is another program."""
    if Path(sys.executable or "").name.lower().startswith(("python", "pypy")):
        return sys.executable
    beside = Path(sys.exec_prefix, "bin", f"python3.{sys.version_info.minor}")
    return str(beside) if beside.exists() else sys.executable


def _is_proxy(variable: str) -> bool:
    return variable.lower().endswith("_proxy")


def _command_for(name: str, source: str, search_path: str | None) -> list[str]:
    path = Path(name).expanduser()
    if not path.is_file():
        path = Path(shutil.which(name, path=search_path) or path)
    if path.is_file() and os.access(path, os.X_OK):
        return [str(path.absolute())]
    if zipfile.is_zipfile(path):  # a download loses the permission to execute
        return [interpreter(), str(path.absolute())]
    problem = "is not an executable file" if path.exists() else "does not exist"
    raise ServerError(
        f"{source}={name}: {path.absolute()} {problem}. Set it to the path of anchor.pyz, or "
        "leave it out to use the installed server."
    )
