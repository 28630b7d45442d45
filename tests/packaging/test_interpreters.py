"""Every supported Python builds a working file, and others get a one-line error."""

from __future__ import annotations

import platform
import subprocess
import sys
import tomllib
from typing import TYPE_CHECKING

import pytest

import build_zipapp
from tests.packaging.built_file import MAX_SIZE_BYTES, ROOT, back_up_to_s3, build, serve
from tests.packaging.interpreters import OTHERS, find_python

if TYPE_CHECKING:
    from pathlib import Path

OLD = ("3.6", "3.7", "3.8", "3.9", "3.10")


@pytest.mark.long
@pytest.mark.parametrize("version", OTHERS)
def test_a_file_built_with_any_supported_python_serves(version: str, tmp_path: Path, s3) -> None:
    python = find_python(version)
    build(ROOT, tmp_path / "anchor.pyz", python)
    serve(python, tmp_path / "anchor.pyz", directory=tmp_path)
    back_up_to_s3(python, tmp_path / "anchor.pyz", s3=s3, directory=tmp_path)
    assert (tmp_path / "anchor.pyz").stat().st_size <= MAX_SIZE_BYTES


@pytest.mark.parametrize("version", OLD)
@pytest.mark.parametrize("program", [["build_zipapp.py"], ["-m", "tests"]])
def test_an_old_python_gets_a_one_line_error(version: str, program: list[str]) -> None:
    """The version check must run even though the interpreter cannot parse newer syntax."""
    command = [str(find_python(version)), *program]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert result.stderr.count("\n") == 1
    assert f"needs {build_zipapp.SUPPORTED}; this is CPython {version}." in result.stderr


@pytest.mark.parametrize(
    ("module", "name", "value"),
    [
        (sys, "version_info", (3, 15, 0, "final", 0)),
        (sys, "abiflags", "t"),
        (sys, "maxsize", 2**31 - 1),
        (sys, "platform", "win32"),
        (sys.implementation, "name", "pypy"),
        (platform, "machine", lambda: "riscv64"),
        (platform, "libc_ver", lambda: ("", "")),  # musl
        (platform, "libc_ver", lambda: ("glibc", "2.17")),
    ],
)
def test_unsupported_platforms_are_rejected_before_pip_runs(
    monkeypatch: pytest.MonkeyPatch, module: object, name: str, value: object
) -> None:
    build_zipapp.check_interpreter()
    monkeypatch.setattr(module, name, value)
    with pytest.raises(build_zipapp.BuildError, match=r"^needs CPython .*; this is "):
        build_zipapp.check_interpreter()


def test_a_python_without_ensurepip_gets_an_installation_hint(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Debian's Python lacks it until python3-venv is installed."""
    monkeypatch.setitem(sys.modules, "ensurepip", None)
    with pytest.raises(build_zipapp.BuildError, match="apt install python3-venv"):
        build_zipapp.check_interpreter()


def test_pyproject_requires_the_same_python_versions() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == ">=3.11,<3.15"
