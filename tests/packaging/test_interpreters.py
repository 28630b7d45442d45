"""Any Python builds the same file, and other platforms get a one-line error."""

from __future__ import annotations

import os
import platform
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

import build_zipapp
from tests.packaging.interpreters import TOO_NEW, find_python
from tests.support.packaging.built_file import PATH, ROOT, build

pytestmark = pytest.mark.extended


@pytest.mark.long
def test_another_python_builds_the_same_contents(pyz, tmp_path, monkeypatch) -> None:
    def contents(file: Path) -> dict[str, int]:
        with zipfile.ZipFile(file) as archive:
            return {entry.filename: entry.CRC for entry in archive.infolist()}

    monkeypatch.setenv("PATH", PATH)
    build(ROOT, tmp_path / "anchor.pyz", find_python(TOO_NEW))
    assert contents(tmp_path / "anchor.pyz") == contents(pyz)


@pytest.fixture
def _no_other_python(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for name in ("PATH", "PYENV_ROOT", "UV_PYTHON_INSTALL_DIR"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.delattr(os, "execv")  # a wrong choice must not replace pytest


@pytest.mark.usefixtures("_no_other_python")
@pytest.mark.parametrize(
    ("module", "changes", "message"),
    [
        (sys, {"abiflags": "t"}, "free-threaded CPython .*; install python3.14"),
        (sys, {"maxsize": 2**31 - 1}, "32-bit CPython"),
        (sys, {"platform": "freebsd14"}, "on freebsd14 .*; use another machine"),
        (sys, {"platform": "darwin", "version_info": (3, 15)}, "on darwin .*; install python3.14"),
        (sys.implementation, {"name": "pypy"}, "; install python3.14"),
        (platform, {"machine": lambda: "riscv64"}, "on linux riscv64"),
        (os, {"confstr": lambda _: None}, "with musl .*; use another machine"),
        (os, {"confstr": lambda _: "glibc 2.17"}, "with glibc 2.17; use another machine"),
    ],
)
def test_unsupported_platforms_are_rejected_before_pip_runs(
    module: object, changes: dict[str, object], message: str
) -> None:
    build_zipapp.switch_if_needed([])
    with pytest.MonkeyPatch.context() as patch:
        for name, value in changes.items():
            patch.setattr(module, name, value)
        with pytest.raises(build_zipapp.BuildError, match=f"^needs CPython .*this is .*{message}"):
            build_zipapp.switch_if_needed([])


def test_an_intel_mac_is_referred_to_pip_unless_it_builds_for_linux(tmp_path: Path) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        patch.setattr(platform, "machine", lambda: "x86_64")
        build_zipapp.check_has_wheels("linux")
        with pytest.raises(build_zipapp.BuildError, match="pip install --prefer-binary"):
            build_zipapp.build(tmp_path / "anchor.pyz")


@pytest.mark.usefixtures("_no_other_python")
def test_a_python_without_ensurepip_gets_an_installation_hint(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Debian's Python lacks it until python3-venv is installed."""
    monkeypatch.setitem(sys.modules, "ensurepip", None)
    with pytest.raises(build_zipapp.BuildError, match="apt install python3-venv"):
        build_zipapp.switch_if_needed([])


@pytest.mark.parametrize(
    ("system", "arguments", "is_plain"),
    [
        ("linux", [], False),
        ("linux", ["--arch=arm64"], False),
        ("linux", ["--plain"], True),
        ("linux", ["--arch=all"], True),
        ("darwin", [], True),
        ("darwin", ["--arch=x86_64"], True),
    ],
)
def test_the_file_is_standalone_wherever_that_is_possible(monkeypatch, system, arguments, is_plain):
    monkeypatch.setattr(sys, "platform", system)
    assert build_zipapp.parse(arguments).plain == is_plain
    if is_plain:
        with pytest.raises(SystemExit):
            build_zipapp.parse([*arguments, "--standalone"])


def test_the_project_names_the_version_of_the_build() -> None:
    assert (ROOT / ".python-version").read_text() == f"{build_zipapp.cpython.VERSION}\n"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert project["requires-python"] == ">=3.14,<3.15"
