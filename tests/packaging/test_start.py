"""Start-up of the built file in normal and restricted environments."""

from __future__ import annotations

import ast
import json
import os
import shutil
import subprocess
import sys
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.tiers import UNSUPPORTED

PARENT = """
import os, subprocess, sys
from anchor.__main__ import main as child
def main():
    if not os.environ.pop("PARENT", None):
        return child()
    return subprocess.run([sys.executable, sys.argv[0], "--version"], cwd="/").returncode
"""

Environment = dict[str, str]


def version(pyz: Path, environment: Environment, directory: Path | None = None) -> str:
    """Run ``--version`` with the base interpreter and return its output."""
    python = Path(sys.base_prefix, "bin", f"python3.{sys.version_info.minor}")
    command: list[str | Path] = [python, pyz, "--version"]
    result = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr
    assert result.stderr == ""
    return result.stdout


def unpacked(root: Path) -> list[str]:
    """Return the names of the unpacked builds in a directory."""
    return sorted(path.name for path in root.iterdir() if not path.name.startswith("."))


def own_directory(environment: Environment) -> Path:
    """Return the cache directory that is used when only TMPDIR is set."""
    return Path(environment["TMPDIR"], f"anchor-{os.geteuid()}")


def test_only_the_first_start_unpacks_and_compiles(
    pyz: Path, bare_environment: Environment
) -> None:
    """That work is what makes a start slow."""

    def files_after_a_start() -> dict[Path, int]:
        version(pyz, bare_environment)
        (build,) = unpacked(root := own_directory(bare_environment))
        return {path: path.stat().st_mtime_ns for path in (root / build).glob("*/**/*")}

    first = files_after_a_start()
    assert any(path.match("anchor/cli/__pycache__/*.pyc") for path in first)
    assert files_after_a_start() == first


def test_it_starts_without_a_home(pyz: Path, bare_environment: Environment) -> None:
    """Without HOME, the file unpacks to a private temporary directory."""
    assert version(pyz, bare_environment).startswith("anchor ")
    assert len(unpacked(own_directory(bare_environment))) == 1


@pytest.mark.parametrize("home", ["/dev/null", "/proc", "/nonexistent/home", "relative"])
def test_it_starts_with_a_home_that_cannot_be_written(
    pyz: Path, bare_environment: Environment, home: str
) -> None:
    """An unusable home directory is skipped silently."""
    version(pyz, {**bare_environment, "HOME": home})
    if home != "/nonexistent/home":  # root can create that one
        assert len(unpacked(own_directory(bare_environment))) == 1


def test_it_starts_from_another_directory_and_under_another_name(
    pyz: Path, bare_environment: Environment, tmp_path: Path
) -> None:
    """A relative path, a symbolic link and a copy all find the same build."""
    shutil.copy(pyz, tmp_path / "anchor.pyz")
    (tmp_path / "link").symlink_to(tmp_path / "anchor.pyz")
    version(Path("anchor.pyz"), bare_environment, tmp_path)
    version(tmp_path / "link", bare_environment)
    assert len(unpacked(own_directory(bare_environment))) == 1


def test_two_versions_live_side_by_side(
    pyz: Path, bare_environment: Environment, tmp_path: Path
) -> None:
    """Each build unpacks to its own directory."""
    other = tmp_path / "anchor.pyz"
    rewrite(pyz, other, build_id="fedcba9876543210")
    version(pyz, bare_environment)
    version(other, bare_environment)
    version(pyz, bare_environment)
    names = unpacked(own_directory(bare_environment))
    assert len(names) == 2
    assert "anchor.pyz_fedcba9876543210" in names


def test_many_first_starts_at_once_all_succeed(pyz: Path, bare_environment: Environment) -> None:
    """One process unpacks while the others wait."""
    with ThreadPoolExecutor(6) as pool:
        outputs = list(pool.map(lambda _: version(pyz, bare_environment), range(6)))
    assert len(set(outputs)) == 1


def test_a_first_start_that_was_killed_is_completed_by_the_next(
    pyz: Path, bare_environment: Environment
) -> None:
    command = [sys.executable, str(pyz), "--version"]
    for delay_seconds in (0.1, 0.2, 0.3):
        with subprocess.Popen(command, env=bare_environment, stdout=subprocess.DEVNULL) as first:
            time.sleep(delay_seconds)  # any moment will do
            first.kill()
        version(pyz, bare_environment)
        shutil.rmtree(own_directory(bare_environment))


def test_a_noexec_directory_is_skipped(
    pyz: Path, bare_environment: Environment, tmp_path: Path
) -> None:
    """Native modules could be written there but not loaded."""
    mounted = tmp_path / "noexec"
    mounted.mkdir()
    options = ["-t", "tmpfs", "-o", "noexec,size=100m,mode=700", "none", str(mounted)]
    if subprocess.run(["mount", *options], capture_output=True, check=False).returncode != 0:
        pytest.skip(f"{UNSUPPORTED}mounting a file system")
    try:
        version(pyz, {**bare_environment, "XDG_CACHE_HOME": str(mounted)})
        assert unpacked(mounted / "anchor") == []
    finally:
        subprocess.run(["umount", str(mounted)], check=True)
    assert len(unpacked(own_directory(bare_environment))) == 1


def test_a_full_disk_is_skipped(pyz: Path, bare_environment: Environment, tmp_path: Path) -> None:
    mounted = tmp_path / "full"
    mounted.mkdir()
    options = ["-t", "tmpfs", "-o", "size=1m,mode=700", "none", str(mounted)]
    if subprocess.run(["mount", *options], capture_output=True, check=False).returncode != 0:
        pytest.skip(f"{UNSUPPORTED}mounting a file system")
    try:
        version(pyz, {**bare_environment, "XDG_CACHE_HOME": str(mounted)})
    finally:
        subprocess.run(["umount", str(mounted)], check=True)
    assert len(unpacked(own_directory(bare_environment))) == 1


@pytest.mark.parametrize(
    ("what", "value", "complaint"),
    [
        ("python", [3, 99], "found no matching python3.99: install it"),
        ("machine", "m68k", "m68k"),
        ("system", "plan9", "on plan9"),
        ("library", "x86_64-linux-musl", "(x86_64-linux-musl)"),
        ("name", "pypy", "is built for PyPy"),
    ],
)
def test_another_interpreter_or_platform_gets_a_one_line_error(
    pyz: Path,
    bare_environment: Environment,
    tmp_path: Path,
    what: str,
    value: object,
    complaint: str,
) -> None:
    """The error names the required and the actual platform, and nothing is unpacked."""
    other = tmp_path / "anchor.pyz"
    rewrite(pyz, other, **{what: value})
    command = [sys.executable, str(other), "--version"]
    result = subprocess.run(
        command, env=bare_environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 1
    assert result.stderr.count("\n") == 1
    assert complaint in result.stderr
    assert f"; you run CPython 3.{sys.version_info.minor}" in result.stderr
    assert "; it can be built for CPython 3.11 to 3.14 on" in result.stderr
    assert list(Path(bare_environment["TMPDIR"]).iterdir()) == []


def test_a_child_started_as_documented_finds_everything(
    pyz: Path, bare_environment: Environment, tmp_path: Path
) -> None:
    """``[sys.executable, sys.argv[0], …]`` works from any working directory."""
    rewrite(pyz, tmp_path / "anchor.pyz", entry_point="parent:main", build_id="fedcba9876543210")
    with zipfile.ZipFile(tmp_path / "anchor.pyz", "a") as archive:
        archive.writestr("site-packages/parent.py", PARENT)
    environment = {**bare_environment, "PARENT": "1"}
    assert version(Path("anchor.pyz"), environment, tmp_path).startswith("anchor ")


def rewrite(pyz: Path, other: Path, **changes: object) -> None:
    """Copy the file with another build ID, entry point or target platform."""
    shutil.copy(pyz, other)
    with zipfile.ZipFile(other, "a") as archive:
        settings = json.loads(archive.read("environment.json"))
        replaced = {
            "environment.json": json.dumps({**settings, **pick(changes, settings)}),
            "__main__.py": retarget(archive.read("__main__.py").decode(), changes),
        }
        for name, content in replaced.items():
            # Dropping the old entry from the index saves compressing all the others again.
            archive.filelist.remove(archive.NameToInfo.pop(name))
            archive.writestr(name, content)


def pick(changes: dict[str, object], known: dict[str, object]) -> dict[str, object]:
    """Return the changes whose keys are in ``known``."""
    return {name: value for name, value in changes.items() if name in known}


def retarget(source: str, changes: dict[str, object]) -> str:
    """Change the target platform that the launcher's source declares."""
    before, marker, rest = source.partition("BUILT_FOR = ")
    line, newline, after = rest.partition("\n")
    built_for = ast.literal_eval(line.partition("#")[0].strip())
    return f"{before}{marker}{ {**built_for, **pick(changes, built_for)}!r}{newline}{after}"
