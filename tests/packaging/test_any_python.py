"""The README's commands on a machine whose ``python3`` is too old or too new."""

from __future__ import annotations

import os
import platform
import re
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from build_zipapp import cpython
from tests.packaging.interpreters import TOO_NEW, TOO_OLD, find_python
from tests.support.packaging.built_file import PYTHON, ROOT, is_standalone
from tests.support.packaging.dockerfile import copy_context

pytestmark = pytest.mark.system

OTHER_MACHINE = "aarch64" if platform.machine() == "x86_64" else "x86_64"
SOME_TESTS = "-m", "tests", "--default", "-n0", "tests/client/ticks"  # these need time zones


@pytest.fixture
def run(tmp_path):
    """Run a Python that can find others only in the directories ``1``, ``2`` and ``3``."""

    def run(version, *arguments, cwd=ROOT, **variables):
        environment = {k: v for k, v in os.environ.items() if not k.startswith("PYTEST_")}
        environment |= dict.fromkeys(["PYENV_ROOT", "UV_PYTHON_INSTALL_DIR"], str(tmp_path))
        environment |= {"PATH": f"{tmp_path}/1:{tmp_path}/2:{tmp_path}/3", **variables}
        command = [PYTHON if version == cpython.VERSION else find_python(version), *arguments]
        return subprocess.run(
            command, cwd=cwd, env=environment, capture_output=True, text=True, check=False
        )

    return run


def test_the_search_passes_over_a_failing_shim_and_a_python_without_venv(run, tmp_path):
    hide_venv = "import sys; sys.modules['ensurepip'] = None; sys.executable = '/bin/false'"
    lines = "exit 127", f'exec {PYTHON} -c "{hide_venv}$4" "$5"', f'exec {PYTHON} "$@"'
    for number, line in enumerate(lines, 1):
        program = tmp_path / str(number) / PYTHON.name
        program.parent.mkdir()
        program.write_text(f"#!/bin/sh\n{line}\n")
        program.chmod(0o755)
    result = run(TOO_NEW, "-m", "tests", "--environment")
    assert result.returncode == 0, result.stderr
    assert f"; using {PYTHON}\n" in result.stderr
    assert PYTHON.samefile(result.stdout.strip())


def test_without_a_supported_python_the_tests_run_on_the_pinned_one(run):
    result = run(TOO_NEW, *SOME_TESTS)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "; using the pinned CPython 3.14\n" in result.stderr
    assert "-- Python 3.14." in result.stdout


def test_the_pinned_python_finds_the_hosts_terminal_descriptions():
    command = [cpython.interpreter(), "-c", "import curses; curses.setupterm('xterm')"]
    assert subprocess.call(command, env={}) == 0


@pytest.mark.extended
@pytest.mark.long
def test_without_a_supported_python_the_build_is_standalone(run, tmp_path):
    file = tmp_path / "anchor.pyz"
    result = run(TOO_OLD, "build_zipapp.py", "--output", file)
    assert result.returncode == 0, result.stderr
    assert "; using the pinned CPython 3.14\n" in result.stderr
    assert is_standalone(file)


@pytest.mark.extended
@pytest.mark.parametrize("version", ["3.6", "3.9"])
@pytest.mark.parametrize("program", [["build_zipapp.py"], ["-m", "tests"]])
def test_a_python_that_is_too_old_to_fetch_another_gets_a_one_line_error(run, version, program):
    result = run(version, *program)
    assert (result.returncode, result.stderr.count("\n")) == (1, 1)
    assert f"; this is CPython {version}." in result.stderr
    assert result.stderr.endswith("; install python3.14\n")


@contextmanager
def mirror(status):
    """Yield the URL of a mirror that responds with this status and wrong data, or never."""

    class Mirror(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(status)
            self.end_headers()
            self.wfile.write(b"not a package")

    with HTTPServer(("127.0.0.1", 0), Mirror) as server, ExitStack() as cleanup:
        if status:
            threading.Thread(target=server.serve_forever).start()
            cleanup.callback(server.shutdown)
        yield f"http://127.0.0.1:{server.server_port}/mirror"


@pytest.fixture
def checkout(tmp_path):
    """All that the build reads, without a cache."""
    copy_context(ROOT, ROOT / "examples/docker/Dockerfile.dockerignore", tmp_path / "checkout")
    (tmp_path / "checkout/anchor.pyz").unlink(missing_ok=True)
    return tmp_path / "checkout"


EXTENDED = partial(pytest.param, marks=pytest.mark.extended)


@pytest.mark.parametrize(
    ("version", "options", "status", "problem"),
    [
        (TOO_OLD, [], 200, ", not the pinned "),
        EXTENDED(TOO_NEW, [], 404, ": cannot download linux-"),
        (cpython.VERSION, [], 200, ", not the pinned "),
        EXTENDED(cpython.VERSION, ["--standalone"], 404, ": cannot download linux-"),
        EXTENDED(cpython.VERSION, [f"--arch={OTHER_MACHINE}"], 404, ": cannot download linux-"),
    ],
)
def test_a_wrong_or_missing_package_is_reported_and_not_cached(
    run, checkout, version, options, status, problem
):
    with mirror(status) as url:
        result = run(version, "build_zipapp.py", *options, cwd=checkout, CONDA_FORGE_URL=url)
    assert result.returncode == 1
    assert problem in result.stderr.splitlines()[-1]
    assert list((checkout / ".cache" / "cpython").iterdir()) == []
    assert not (checkout / "anchor.pyz").exists()


@pytest.mark.extended
@pytest.mark.long
@pytest.mark.parametrize(("status", "problem"), [(403, "403"), (None, "no response within 15 s")])
def test_without_conda_forge_the_build_is_plain_and_says_so(run, checkout, plain, status, problem):
    with mirror(status) as url:
        result = run(cpython.VERSION, "build_zipapp.py", cwd=checkout, CONDA_FORGE_URL=url)
    assert result.returncode == 0, result.stderr
    assert re.search(f"warning: cannot download .*{problem}.*CONDA_FORGE_URL", result.stderr)
    assert "This is the plain file, which needs CPython 3.14 on each host." in result.stdout
    assert (checkout / "anchor.pyz").read_bytes() == plain.read_bytes()
    assert (checkout / "examples/docker/source.tar").exists()
