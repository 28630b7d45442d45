"""Builds ``anchor.pyz`` from a copy of the checkout, and runs it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.backup.location_keys import new_identity
from tests.support.packaging.smoke import SmokeError, check_cluster, logs, start
from tests.support.ports import free_ports
from tests.support.programs.debian import locked
from tests.support.programs.seaweedfs import Prefix
from tests.support.waiting import eventually

ROOT = Path(__file__).resolve().parents[3]
# The interpreter that runs the tests, outside their virtual environment.
PYTHON = Path(sys.base_prefix, "bin", f"python3.{sys.version_info.minor}")
# With this PATH, the file finds that interpreter directly, and not through a slow shim of pyenv.
PATH = f"{PYTHON.parent}:{os.environ['PATH']}"
MAX_SIZE_BYTES = 40_000_000


def build(checkout: Path, output: Path, python: Path = PYTHON, *options: str) -> None:
    """Build ``anchor.pyz`` from a checkout."""
    run(python, checkout / "build_zipapp.py", "--output", output, *options)


def is_standalone(file: Path) -> bool:
    """Return whether a built file has its own CPython."""
    with file.open("rb") as opened:
        return opened.readline() == b"#!/bin/sh\n"


def run(*command: str | Path) -> None:
    """Run a command that must succeed."""
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def copy_checkout(destination: Path) -> None:
    """Copy the project's files, including uncommitted changes."""
    unwanted = shutil.ignore_patterns("__pycache__", "*.pyz", ".git", ".cache", ".*_cache", "data")
    shutil.copytree(ROOT, destination, symlinks=True, ignore=unwanted)


def serve(*program: str | Path, directory: Path, cwd: Path | None = None) -> None:
    """Start a three-node cluster with ``program``, write through one node and read through all."""
    with ExitStack() as cleanup:
        try:
            check_cluster([*map(str, program)], directory, cleanup, ("only",), cwd)
        except SmokeError as error:
            error.add_note(logs(directory))
            raise


def back_up_to_s3(*program: str | Path, s3: Prefix, directory: Path) -> None:
    """Check that the program writes an encrypted backup over HTTPS, and reads it."""
    key, (port, http_port) = directory / "age.key", free_ports(2)
    command = ["env", "-u", "PYTHONPATH", f"AWS_ENDPOINT_URL={s3.server.tls_endpoint}"]
    command += [f"AWS_CA_BUNDLE={s3.server.ca_file}", f"XDG_CACHE_HOME={directory}"]
    command += map(str, program)
    flags = ["--id=node1", f"--port={port}", f"--http-port={http_port}", f"--dir={directory}/s3"]
    flags += [f"--backup-to={s3.address}", f"--backup-recipient={new_identity(key)}"]
    with ExitStack() as cleanup:
        cleanup.callback(lambda: print(logs(directory)))
        log = start([*command, *flags], directory, "backups", cleanup, directory).log
        pattern = re.compile(r"backed up .*? to (s3://\S+\.age)")
        made = eventually("a backup exists", lambda: pattern.search(log.read_text()), 300)
    run(*command, "snapshot", "info", made[1], f"--identity={key}")


def shared_directory(factory: pytest.TempPathFactory) -> Path:
    """Return the temporary directory that all workers of this run share."""
    own = factory.getbasetemp()
    return own.parent if "PYTEST_XDIST_WORKER" in os.environ else own


def build_once(factory: pytest.TempPathFactory, name: str, *options: str) -> Path:
    """Return a file that all workers of this run share. The first one to ask builds it."""
    built = shared_directory(factory) / name / "anchor.pyz"
    with locked(built.parent):
        if not built.exists():
            build(ROOT, built, PYTHON, *options)
    return built


def unpack_once(factory: pytest.TempPathFactory, name: str, file: Path) -> Path:
    """Return a cache with all files unpacked."""
    cache = shared_directory(factory) / name / "cache"
    with locked(cache.parent):
        if not cache.exists():
            partial = cache.with_name("partial")
            run("env", f"SHIV_ROOT={partial}", PYTHON, file, "--version")
            partial.rename(cache)
    return cache


def copy_cache(cache: Path, destination: Path) -> None:
    """Copy an unpacked file, such as ``pyz_cache``. The next start verifies the copy."""
    destination.parent.mkdir(parents=True, exist_ok=True)
    run("cp", "-R", cache, destination)


@pytest.fixture(scope="session")
def pyz(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The file that users get: ``$TEST_PREBUILT_PYZ``, or a new one from the default build."""
    prebuilt = os.environ.get("TEST_PREBUILT_PYZ")
    return Path(prebuilt or build_once(tmp_path_factory, "default"))


@pytest.fixture(scope="session")
def standalone(pyz: Path) -> Path:
    """The same file, for tests that depend on its own CPython."""
    assert is_standalone(pyz), f"{pyz} is a plain file"
    return pyz


@pytest.fixture(scope="session")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The file that uses the host's CPython: ``$TEST_PREBUILT_PLAIN``, or a new one."""
    prebuilt = os.environ.get("TEST_PREBUILT_PLAIN")
    return Path(prebuilt or build_once(tmp_path_factory, "plain", "--plain"))


@pytest.fixture(scope="session")
def pyz_cache(tmp_path_factory: pytest.TempPathFactory, pyz: Path) -> Path:
    """The unpacked ``pyz``, which tests may only copy."""
    return unpack_once(tmp_path_factory, "default", pyz)


@pytest.fixture(scope="session")
def plain_cache(tmp_path_factory: pytest.TempPathFactory, plain: Path) -> Path:
    """The unpacked plain file, which tests may only copy."""
    return unpack_once(tmp_path_factory, "plain", plain)


@pytest.fixture(scope="session")
def standalone_cache(tmp_path_factory: pytest.TempPathFactory, standalone: Path) -> Path:
    """The unpacked standalone file, which tests may only copy."""
    return unpack_once(tmp_path_factory, "default", standalone)
