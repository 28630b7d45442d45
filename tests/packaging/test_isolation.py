"""``anchor.pyz`` imports only its own packages, whatever the machine has installed."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cli.pty_terminal import Terminal
from tests.support.packaging.built_file import PYTHON, run, serve
from tests.support.packaging.contents import files_in
from tests.support.ports import consecutive_ports

pytestmark = pytest.mark.extended

STANDARD_MODULES = ("json", "logging", "statistics", "zipfile")


@pytest.fixture(scope="module", name="traps")
def shadowing_modules(pyz: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory of failing modules that shadow bundled and standard library modules."""
    directory = tmp_path_factory.mktemp("traps")
    inside = [Path(name).parts for name, _ in files_in(pyz)]
    bundled = {parts[1].partition(".")[0] for parts in inside if parts[0] == "site-packages"}
    assert {"anchor", "gevent", "google", "packaging"} <= bundled
    # The host's Python itself needs a part of the standard library to start the file.
    for name in (*(bundled - sys.stdlib_module_names), *STANDARD_MODULES):
        (directory / f"{name}.py").write_text(f"raise SystemExit('{name} of this machine')\n")
    # Python imports this module automatically at start-up.
    (directory / "sitecustomize.py").write_text("import sys\nsys.modules['falcon'] = None\n")
    return directory


@pytest.fixture(scope="module", name="python")
def polluted_interpreter(traps: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """An interpreter with the failing modules in site-packages and on PYTHONPATH."""
    environment = tmp_path_factory.mktemp("crowded")
    run(PYTHON, "-m", "venv", "--without-pip", environment)
    (packages,) = environment.glob("lib/python*/site-packages")
    for trap in traps.iterdir():
        (packages / trap.name).symlink_to(trap)
    (packages / "trap.pth").write_text("import sys; sys.modules['gevent'] = None\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(traps))
        patch.setenv("PATH", f"{environment / 'bin'}{os.pathsep}{os.environ['PATH']}")
        yield environment / "bin" / "python3"


@pytest.mark.parametrize("started", ["by its interpreter", "directly"])
@pytest.mark.parametrize("kind", ["plain", "standalone"])
def test_nodes_and_their_children_see_only_the_file(
    kind: str,
    started: str,
    python: Path,
    traps: Path,
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    """Modules in the working directory, installed packages and .pth files are all ignored."""
    file = request.getfixturevalue(kind)
    program = (python, file) if started == "by its interpreter" else (file,)
    serve(*program, directory=tmp_path, cwd=traps)


def test_the_dashboard_and_its_children_see_only_the_file(
    pyz: Path, python: Path, traps: Path, tmp_path: Path
) -> None:
    """The dashboard and the nodes that it starts are isolated too."""
    nodes = ("--cluster", "3", "--port", str(consecutive_ports(3)), "--dir", str(tmp_path))
    command = (str(python), str(pyz))
    with Terminal("--tui", *nodes, command=command, PYTHONPATH=str(traps)) as terminal:
        terminal.shows("3 of 3 voters up")
        terminal.type("q")
        assert terminal.end() == 0
