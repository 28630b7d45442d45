"""Start-up of the built file in normal and restricted environments."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from importlib.util import cache_from_source
from pathlib import Path

import pytest

from tests.support.plugins.tiers import UNSUPPORTED

pytestmark = pytest.mark.extended

PARENT = """\
import subprocess, sys
sys.exit(subprocess.run([sys.executable, sys.argv[0]], cwd="/", input=b"").returncode)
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
    return sorted(path.name for path in root.glob("*.pyz_*") if not path.name.startswith("."))


def own_directory(environment: Environment) -> Path:
    """Return the cache directory that is used when only TMPDIR is set."""
    return Path(environment["TMPDIR"], f"anchor-{os.geteuid()}")


def test_version_unpacks_everything_once(pyz: Path, bare_environment: Environment) -> None:
    """A container image can then have a read-only cache."""

    def files_after_a_start() -> dict[Path, int]:
        version(pyz, bare_environment)
        (build,) = unpacked(root := own_directory(bare_environment))
        return {path: path.stat().st_mtime_ns for path in (root / build).glob("*/**/*")}

    first = files_after_a_start()
    sources = [path for path in first if path.suffix == ".py"]
    assert len(sources) > 500
    assert all(Path(cache_from_source(source)) in first for source in sources)
    assert files_after_a_start() == first


@pytest.mark.parametrize("kind", ["plain", "standalone"])
def test_a_command_unpacks_only_what_it_loads(
    kind: str, request: pytest.FixtureRequest, bare_environment: Environment
) -> None:
    command = [sys.executable, request.getfixturevalue(kind), "get", "--help"]
    subprocess.run(command, env=bare_environment, capture_output=True, check=True)
    (packages,) = own_directory(bare_environment).glob("*/site-packages")
    assert list(packages.glob("anchor/cli/__pycache__/*.pyc"))
    assert not list(packages.glob("rocksdict/*"))
    assert not list(packages.rglob("*.py"))


@pytest.mark.parametrize("kind", ["plain", "standalone"])
def test_a_traceback_shows_sources_that_are_not_unpacked(
    kind: str, request: pytest.FixtureRequest, bare_environment: Environment, tmp_path: Path
) -> None:
    file = tmp_path / "anchor.pyz"
    rewrite(request.getfixturevalue(kind), file, entry_point="code:interact")
    program = "from anchor.cli.usage import manual; manual.sections(None)\n"
    result = subprocess.run(
        [sys.executable, file],
        input=program,
        env=bare_environment,
        capture_output=True,
        text=True,
        check=False,
    )
    frame = r'File "/.*/site-packages/anchor/cli/usage/manual.py", line \d+, in sections\n +(.*)'
    assert re.findall(frame, result.stderr) == ["markdown = _read(name)"]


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
    assert any(name.startswith("anchor.pyz_fedcba9876543210_") for name in names)


@pytest.mark.parametrize("kind", ["plain", "standalone"])
def test_an_old_build_is_removed_only_after_its_process_has_ended(
    kind: str, request: pytest.FixtureRequest, bare_environment: Environment, tmp_path: Path
) -> None:
    new, old = request.getfixturevalue(kind), tmp_path / "old.pyz"
    rewrite(new, old, entry_point="code:interact")  # prompts, and runs until its input ends
    cache = own_directory(bare_environment)

    def old_builds_after_unpacking() -> int:
        os.utime(*cache.glob("old.pyz_*/.unpacked"), (0, 0))
        for marker in cache.glob(f"{new.name}_*/.unpacked"):
            marker.unlink()
        version(new, bare_environment)
        return len(list(cache.glob("old.pyz_*")))

    with subprocess.Popen(
        [sys.executable, old], env=bare_environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout
        assert process.stdout.read(3) == b">>>"
        (previous := cache / f"previous_{0:016}").mkdir()
        (previous / ".archive").touch()
        assert old_builds_after_unpacking() == 1
    assert old_builds_after_unpacking() == 0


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
    ("pretence", "has"),
    [
        ("sys.version_info = (3, 15, 0)", "CPython 3.15 on .*; found no such Python"),
        ("sys.abiflags = 't'", r"CPython 3\.\d+t on"),
        ("sys.implementation.name = 'pypy'", "PyPy"),
        ("sys.maxsize = 2**31 - 1", "32-bit CPython"),
        ("sys.platform = 'freebsd14'", ".* on freebsd14"),
        ("os.uname = lambda: [''] * 4 + ['m68k']", ".* on linux m68k .*--arch"),
        ("os.confstr = lambda name: 'glibc 2.17'", r".* with glibc 2\.17; use another host"),
        ("os.confstr = lambda name: os.close(-1)", ".* with musl"),
    ],
)
def test_another_interpreter_or_platform_gets_a_one_line_error(
    plain: Path, bare_environment: Environment, pretence: str, has: str
) -> None:
    """The error names the required and the actual platform, and nothing is unpacked."""
    program = f"import glob, os, subprocess, sys, zipimport; del sys.argv[0]; {pretence}\n"
    program += "sys.path.append(sys.argv[0])\n"
    program += "exec(zipimport.zipimporter(sys.argv[0]).get_source('__main__'))"
    command = [sys.executable, "-c", program, plain, "--version"]
    result = subprocess.run(
        command, env=bare_environment | {"PATH": ""}, capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr.count("\n")) == (1, 1)
    needs = r"anchor.pyz needs CPython 3.14 on linux \w+ with glibc 2.28 or later"
    assert re.match(f"{needs}; this is {has}", result.stderr)
    assert list(Path(bare_environment["TMPDIR"]).iterdir()) == []


def test_a_child_started_as_documented_finds_everything(
    plain: Path, bare_environment: Environment, tmp_path: Path
) -> None:
    """``[sys.executable, sys.argv[0], …]`` works from any working directory."""
    rewrite(plain, tmp_path / "anchor.pyz", entry_point="code:interact")
    options = {"cwd": tmp_path, "env": bare_environment, "capture_output": True, "text": True}
    result = subprocess.run([sys.executable, "anchor.pyz"], input=PARENT, check=False, **options)
    assert (result.returncode, result.stdout) == (0, ">>> " * 3), result.stderr


def rewrite(pyz: Path, other: Path, **changes: object) -> None:
    """Copy the file with another build ID or entry point."""
    shutil.copy(pyz, other)
    with zipfile.ZipFile(other, "a") as archive:
        settings = json.loads(archive.read("environment.json"))
        # Dropping the old entry from the index saves compressing all the others again.
        archive.filelist.remove(archive.NameToInfo.pop("environment.json"))
        archive.writestr("environment.json", json.dumps(settings | changes))
