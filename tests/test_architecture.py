"""Checks the layering at run time, the import graph, and the names that documents mention."""

from __future__ import annotations

import configparser
import graphlib
import json
import re
import subprocess
import sys
from pathlib import Path

import grimp
import pytest

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parent.parent

# Modules that would give the pure packages access to a clock, disk, network, thread or log.
IO_MODULES = frozenset(
    {
        "asyncio",
        "concurrent.futures",
        "fcntl",
        "logging",
        "multiprocessing",
        "select",
        "selectors",
        "signal",
        "socket",
        "ssl",
        "subprocess",
        "tempfile",
        "threading",
        "uuid",
    }
)
FRAMEWORKS = frozenset(
    {
        "asciimatics",
        "falcon",
        "gevent",
        "greenlet",
        "gunicorn",
        "hpack",
        "rocksdict",
        "wcwidth",
        "zope",
    }
)


def modules_loaded_by(statement: str) -> frozenset[str]:
    """Return the modules that a statement imports into a fresh interpreter."""
    program = (
        "import sys; before = set(sys.modules)\n"
        f"{statement}\n"
        "loaded = sorted(set(sys.modules) - before)\n"
        "import json; print(json.dumps(loaded))"
    )
    command = [sys.executable, "-c", program]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    return frozenset(json.loads(result.stdout))


def with_parents(modules: frozenset[str]) -> frozenset[str]:
    """Return the modules together with their parent packages."""
    return frozenset(
        ".".join(parts[:length])
        for parts in (module.split(".") for module in modules)
        for length in range(1, len(parts) + 1)
    )


def test_raft_imports_no_io_threads_logging_or_protobuf() -> None:
    loaded = with_parents(modules_loaded_by("import anchor.raft"))
    assert not loaded & (IO_MODULES | FRAMEWORKS | {"google"})


def test_the_state_machine_imports_only_protobuf() -> None:
    protobuf = modules_loaded_by("import google.protobuf.message, google.protobuf.descriptor_pool")
    generated = modules_loaded_by("import anchor.fsm.fsm_pb2")
    loaded = with_parents(modules_loaded_by("import anchor.fsm") - protobuf - generated)
    assert not loaded & (IO_MODULES | FRAMEWORKS)


def test_the_client_imports_only_the_standard_library() -> None:
    inner = {"anchor.raft", "anchor.fsm", "anchor.storage", "anchor.transport", "anchor.node"}
    for client in ("anchor.client", "anchor.client.aio"):
        loaded = modules_loaded_by(f"import {client}")
        top_level = {module.partition(".")[0] for module in loaded}
        assert top_level - {"anchor"} <= sys.stdlib_module_names
        assert not with_parents(loaded) & inner
        # it would slow down every subcommand
        assert ("asyncio" in loaded) == client.endswith("aio")


def test_the_dashboard_imports_no_server_code() -> None:
    loaded = with_parents(modules_loaded_by("import anchor.tui.app, anchor.tui.live"))
    assert not loaded & {"gevent", "google", "hpack", "rocksdict", "falcon", "gunicorn"}
    assert not loaded & {"anchor.raft", "anchor.fsm", "anchor.node", "anchor.storage"}


@pytest.mark.parametrize("arguments", [["--version"], ["--help"]])
def test_version_and_help_load_no_framework(arguments: list[str]) -> None:
    program = (
        f"import sys, anchor.__main__; sys.argv[1:] = {arguments}\n"
        "status = anchor.__main__.main()\n"
        "assert status == 0; print(*sorted(sys.modules), sep='\\n', file=sys.stderr)"
    )
    command = [sys.executable, "-c", program]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    loaded = with_parents(frozenset(result.stderr.split()))
    assert not loaded & (FRAMEWORKS | {"google", "anchor.node", "anchor.api"})


def test_asciimatics_needs_neither_pillow_nor_pyfiglet() -> None:
    """``anchor.pyz`` ships asciimatics without these two dependencies."""
    loaded = modules_loaded_by("import asciimatics.screen, asciimatics.scene, asciimatics.widgets")
    assert not with_parents(loaded) & {"PIL", "pyfiglet"}


def test_import_contracts_name_every_package() -> None:
    contracts = configparser.ConfigParser()
    contracts.read(ROOT / ".importlinter")
    layers = contracts["importlinter:contract:layers"]
    assert layers.getboolean("exhaustive")
    named = set(re.findall(r"\w+", layers["layers"]))
    packages = {path.parent.name for path in (ROOT / "anchor").glob("*/__init__.py")}
    assert packages <= named


def test_the_top_package_maps_all_packages() -> None:
    mapped = re.findall(r"^    (\w+)  ", (ROOT / "anchor/__init__.py").read_text(), re.MULTILINE)
    assert sorted(mapped) == sorted(path.parent.name for path in ROOT.glob("anchor/*/__init__.py"))


def test_files_and_modules_named_in_docstrings_exist() -> None:
    """A file name is relative to the docstring's directory or to the repository root."""
    missing = []
    for path in (ROOT / "anchor").rglob("*.py"):
        source = path.read_text(encoding="utf-8")
        named = re.findall(r"``([\w/]+\.py)``", source)
        for module in re.findall(r":mod:`~?([\w.]+)`", source):
            named += [module.strip(".").replace(".", "/") + ".py"]
        for name in named:
            candidates = [start / name for start in (path.parent, ROOT)]
            if not any(
                candidate.exists() or candidate.with_suffix("").is_dir() for candidate in candidates
            ):
                missing.append(f"{path.relative_to(ROOT)}: {name}")
    assert not missing


def test_paths_and_names_in_the_contributor_guide_exist() -> None:
    """A function in a table row must be defined in the file that the row names."""
    page = (ROOT / ".github" / "CONTRIBUTING.md").read_text(encoding="utf-8")
    for path in re.findall(r"`((?:anchor|proto|tests)/[\w/.]*)`", page):
        assert (ROOT / path).exists(), path
    for path, functions in re.findall(r"^\| `([\w/]+\.py)` \| (.+?) \|", page, re.MULTILINE):
        source = (ROOT / "anchor" / path).read_text(encoding="utf-8")
        for name in re.findall(r"`(\w+)`", functions):
            assert f" def {name}(" in source, f"{path}: {name}"
    sources = [path for name in ("anchor", "tests") for path in (ROOT / name).rglob("*.py")]
    words = {word for path in sources for word in re.findall(r"\w+", path.read_text("utf-8"))}
    assert {
        name for name in re.findall(r"`(?:\w+\.)?(\w*_\w*)`", page) if name not in words
    } == set()


def test_only_the_raft_package_has_an_import_cycle():
    """Deferred and TYPE_CHECKING imports count. Raft is one state machine in several files."""
    graph = grimp.build_graph("anchor", cache_dir=None)
    imports = {
        module: graph.find_modules_directly_imported_by(module) - {module}
        for module in graph.modules
        if not module.startswith("anchor.raft.")
    }
    try:
        graphlib.TopologicalSorter(imports).prepare()
    except graphlib.CycleError as error:
        pytest.fail("import cycle: " + " -> ".join(reversed(error.args[1])))


def test_no_module_holds_an_exception() -> None:
    """Each ``raise`` of a shared instance adds frames, with their request bodies, to its traceback.

    The garbage collector also finds those in classes, containers, closures and default arguments.
    """
    program = (
        "import gc, importlib, pkgutil, anchor\n"
        "for module in pkgutil.walk_packages(anchor.__path__, 'anchor.'):\n"
        "    if not module.name.endswith('__main__'):\n"
        "        importlib.import_module(module.name)\n"
        "gc.collect()\n"
        "held = [each for each in gc.get_objects() if issubclass(type(each), BaseException)]\n"
        "print([each for each in held if not isinstance(each, Warning)])"  # pytest has some
    )
    command = [sys.executable, "-c", program]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    assert result.stdout == "[]\n"
