"""Every supported Python builds the same file, and others get a one-line error."""

from __future__ import annotations

import platform
import subprocess
import sys
import tomllib
import zipfile
from typing import TYPE_CHECKING

import pytest

import build_zipapp
from tests.packaging.built_file import ROOT, build
from tests.packaging.interpreters import OTHERS, find_python

if TYPE_CHECKING:
    from pathlib import Path

OLD = ("3.6", "3.7", "3.8", "3.9", "3.10")


@pytest.mark.long
def test_another_python_builds_the_same_contents(pyz: Path, tmp_path: Path) -> None:
    def contents(file: Path) -> dict[str, int]:
        with zipfile.ZipFile(file) as archive:
            return {entry.filename: entry.CRC for entry in archive.infolist()}

    build(ROOT, tmp_path / "anchor.pyz", find_python(OTHERS[-1]))
    assert contents(tmp_path / "anchor.pyz") == contents(pyz)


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
