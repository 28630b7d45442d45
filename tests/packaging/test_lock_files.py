"""The lock files pin every dependency by version and hash."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parent.parent.parent
LOCKS = {path.stem: path.read_text() for path in (ROOT / ".build").glob("*.txt")}
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())


def pins(lock: str) -> set[str]:
    """Return the ``name==version`` pins of a lock file."""
    return set(re.findall(r"^(\S+==\S+)", LOCKS[lock], re.MULTILINE))


def installed(lock: str) -> set[str]:
    """Return the names of the packages that a lock file installs on this Python."""
    lines = re.findall(r"^(\S+==.*) \\$", LOCKS[lock], re.MULTILINE)
    requirements = map(Requirement, lines)
    return {each.name for each in requirements if not each.marker or each.marker.evaluate()}


def test_every_dependency_is_locked_at_a_declared_version() -> None:
    """After changing pyproject.toml, run .build/lock."""
    locked = dict(pin.split("==") for pin in pins("runtime"))
    for declared in map(Requirement, PROJECT["project"]["dependencies"]):
        assert locked[declared.name] in declared.specifier
    assert set(PROJECT["dependency-groups"]["build"]) <= pins("tools")
    assert set(PROJECT["dependency-groups"]["test"]) <= pins("tests")
    named = {each for each in PROJECT["dependency-groups"]["dev"] if isinstance(each, str)}
    assert named <= pins("development")
    patroni = {re.sub(r"\[.*\]", "", each) for each in PROJECT["dependency-groups"]["patroni"]}
    assert patroni <= pins("patroni")
    for group in ("aetcd", "conda", "openapi", "tla", "tonic"):
        assert set(PROJECT["dependency-groups"][group]) <= pins(group)


def test_the_tests_use_the_bundled_dependency_versions() -> None:
    assert pins("runtime") | pins("tests") | pins("client") <= pins("development")


def test_locks_that_are_installed_concurrently_share_no_package() -> None:
    assert not installed("runtime") & installed("tests")


@pytest.mark.parametrize("lock", sorted(LOCKS))
def test_every_locked_package_has_hashes(lock: str) -> None:
    assert pins(lock)
    for requirement in re.split(r"^(?=\S)", LOCKS[lock], flags=re.MULTILINE):
        if "==" in requirement:
            assert "--hash=sha256:" in requirement


@pytest.mark.parametrize("lock", sorted(LOCKS))
def test_locks_name_no_registry_and_no_path(lock: str) -> None:
    """The package source is left to pip's own configuration."""
    assert not re.search(r"://|--index|--find-links|--trusted|\s/", LOCKS[lock])


def test_cpython_is_pinned_by_hash_and_file_name_for_both_architectures() -> None:
    lock = (ROOT / ".build" / "cpython.sha256").read_text()
    assert re.fullmatch(r"([0-9a-f]{64}  [\w-]+/[\w.+-]+\n)+", lock)
    assert re.findall(r"(\S+)/python-3\.14\..*_cp314\.", lock) == ["linux-64", "linux-aarch64"]
