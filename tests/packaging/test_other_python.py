"""Under another Python, the built file runs the supported one or says that it needs one."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.packaging.interpreters import TOO_NEW, TOO_OLD, find_python
from tests.support.packaging.built_file import PYTHON, copy_cache

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module", params=[TOO_OLD, TOO_NEW])
def other(request):
    return find_python(request.param)


@pytest.fixture(scope="module")
def cache(tmp_path_factory):
    return tmp_path_factory.mktemp("cache")


@pytest.fixture
def start(plain, cache, tmp_path):
    """Run the file with the directories ``first`` and ``second`` as the whole PATH."""

    def start(python, *arguments, options=()):
        path = f"{tmp_path}/first:{tmp_path}/second:."
        environment = {"PATH": path, "HOME": str(tmp_path), "SHIV_ROOT": str(cache)}
        command = [python, *options, plain, *arguments]
        return subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, check=False
        )

    return start


def script(directory: Path, line: str) -> None:
    """Create a shell script that has the name of the right interpreter."""
    directory.mkdir(parents=True, exist_ok=True)
    (directory / PYTHON.name).write_text(f"#!/bin/sh\n{line}\n")
    (directory / PYTHON.name).chmod(0o755)


@pytest.mark.parametrize(
    "directory", ["second", ".pyenv/versions/3/bin", ".local/share/uv/python/cpython-3/bin"]
)
def test_the_right_interpreter_is_found_behind_a_failing_shim(other, start, tmp_path, directory):
    script(tmp_path / "first", "echo 'pyenv: command not found' >&2; exit 127")
    script(tmp_path / directory, f'exec {PYTHON} "$@"')
    result = start(other, "--version")
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.startswith("anchor ")


def test_a_real_interpreter_is_started_without_a_probe(other, start, tmp_path):
    script(tmp_path / "first", "exit 127")
    (tmp_path / "second").mkdir()
    (tmp_path / "second" / PYTHON.name).symlink_to(PYTHON)
    result = start(other, "--version", options=("-X", "importtime"))
    assert result.stdout.startswith("anchor ")
    imported = {line.split()[-1] for line in result.stderr.splitlines()}
    assert {"search", "subprocess"} & imported == {"search"}


@pytest.mark.parametrize("has_right_one", [True, False])
def test_a_real_interpreter_of_another_version_continues_the_search(
    other, start, tmp_path, has_right_one
):
    (tmp_path / "first").mkdir()
    shutil.copy(other, tmp_path / "first" / PYTHON.name)
    (tmp_path / "lib").symlink_to(other.resolve().parents[1] / "lib")
    if has_right_one:
        script(tmp_path / "second", f'exec {PYTHON} "$@"')
    result = start(other, "--version")
    assert result.stdout.startswith("anchor ") == has_right_one
    assert ("found no such Python" in result.stderr) != has_right_one


def test_a_link_to_a_version_manager_is_not_taken_for_python(other, start, tmp_path):
    (tmp_path / "first").mkdir()
    (tmp_path / "first" / PYTHON.name).symlink_to("/bin/false")
    script(tmp_path / "second", f'exec {PYTHON} "$@"')
    assert start(other, "--version").stdout.startswith("anchor ")


def test_any_python_starts_the_default_file(other, pyz, pyz_cache, tmp_path):
    copy_cache(pyz_cache, tmp_path / "cache")
    environment = {"PATH": "", "SHIV_ROOT": f"{tmp_path}/cache"}
    output = subprocess.check_output([other, pyz, "--version"], env=environment)
    assert output.startswith(b"anchor ")


def test_an_old_python_passes_on_the_arguments_and_the_exit_status(start, tmp_path):
    script(tmp_path / "first", f'exec {PYTHON} "$@"')
    direct, switched = (start(python, "--no such") for python in (PYTHON, find_python("3.6")))
    assert "--no such" in direct.stderr
    assert (switched.returncode, switched.stderr) == (direct.returncode, direct.stderr)


@pytest.mark.parametrize("line", ["exit 127", "echo hello", 'exec {0} "$@"', "printf %s {0}"])
def test_without_the_right_interpreter_it_is_named(other, start, tmp_path, line):
    """A program with only the right name causes no loop. The working directory is not searched."""
    script(tmp_path / "first", line.format(other))
    script(tmp_path, f'exec {PYTHON} "$@"')
    result = start(other, "--version")
    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (1, "", 1)
    assert "; found no such Python: install python3.14" in result.stderr
    assert "build_zipapp.py --standalone" in result.stderr
