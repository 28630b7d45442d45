"""Fetches third-party programs for the tests from Debian's packages, without installing them.

The packages are unpacked once below ``.cache/debian``. This needs Debian or a derivative with a
working ``apt-get``, but not root.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.plugins import tiers

# apt.conf records this path, so it must not lead through the link of a checkout that may go away.
CACHE = (Path(__file__).parents[3] / ".cache" / "debian").resolve()
# The C library must match the machine's loader. The others are 170 MB of graphics drivers.
_OMITTED_LIBRARIES = {"libc6", "libgl1-mesa-dri", "libllvm15", "libllvm19", "libz3-4"}


class NotFoundError(LookupError):
    """The packages cannot be fetched on this machine."""


def require_packages(suite: str, *packages: str) -> Path:
    """Return the result of ``unpack_packages``, or skip the test if the packages are missing."""
    try:
        return unpack_packages(suite, *packages)
    except NotFoundError as error:
        pytest.skip(str(error))


def unpack_packages(suite: str, *packages: str, with_libraries: bool = False) -> Path:
    """Unpack packages of a suite such as ``trixie``, and return the directory that acts as ``/``.

    Dependencies are not resolved, so the caller lists every package that it needs, except that
    ``with_libraries`` adds the shared libraries. The C library always comes from this machine.
    """
    tiers.require_system_tier(f"Debian's packages {' '.join(packages)}")
    if not shutil.which("apt-get"):
        raise NotFoundError(f"needs Debian's packages {' '.join(packages)}, but apt-get is missing")
    name = hashlib.sha256(repr(packages).encode()).hexdigest()[:8]
    root = CACHE / suite / f"{packages[0]}-{name}"
    with locked(CACHE / suite):
        if not root.exists():
            partial = root.with_suffix(".half")
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir()
            apt = _Apt(CACHE / suite)
            libraries = _libraries(apt, packages) if with_libraries else ()
            _unpack(apt, (*packages, *libraries), partial)
            partial.rename(root)
    return root


def bootstrap(suite: str, root: Path, *options: str) -> None:
    """Create a root file system with ``mmdebstrap`` and these options. This needs root."""
    tool = unpack_packages("bookworm", "mmdebstrap") / "usr"
    command = ["perl", f"{tool}/bin/mmdebstrap", "--mode=root", *options]
    command += [f"--hook-dir={tool}/share/mmdebstrap/hooks/merged-usr"]
    command += [suite, str(root), f"deb {mirror_url()} {suite} main"]
    environment = os.environ | {"INITRD": "No"}  # a kernel's package would take a minute for it
    # The mounts below the new root disappear with the namespace, even if the build is killed.
    subprocess.run(["unshare", "--mount", *command], env=environment, check=True)


class _Apt:
    """Runs ``apt-get`` with private package lists and an empty package database."""

    def __init__(self, directory: Path) -> None:
        self._environment = os.environ | {"APT_CONFIG": str(directory / "apt.conf")}
        if (directory / "apt.conf").exists():
            return
        for subdirectory in ("state/lists/partial", "cache/archives/partial"):
            (directory / subdirectory).mkdir(parents=True, exist_ok=True)
        (directory / "status").touch()
        (directory / "sources.list").write_text(f"deb {mirror_url()} {directory.name} main\n")
        settings = {
            "Dir::State": "state",
            "Dir::State::status": "status",
            "Dir::Cache": "cache",
            "Dir::Etc::sourcelist": "sources.list",
            "Dir::Etc::sourceparts": "none",
        }
        lines = [f'{name} "{directory / path}";\n' for name, path in settings.items()]
        lines += ['APT::Install-Recommends "false";\n', 'APT::Sandbox::User "root";\n']
        partial = directory / "apt.conf.half"
        partial.write_text("".join(lines))
        self._environment["APT_CONFIG"] = str(partial)
        self("update", "--error-on=any")  # otherwise an empty list would be cached permanently
        partial.rename(directory / "apt.conf")
        self._environment["APT_CONFIG"] = str(directory / "apt.conf")

    def __call__(self, *arguments: str, directory: Path | None = None) -> str:
        """Run an ``apt-get`` command and return its output."""
        result = subprocess.run(
            ["apt-get", "--quiet", *arguments],
            cwd=directory,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if result.returncode:
            raise NotFoundError(f"apt-get {' '.join(arguments)}: {result.stderr.strip()}")
        return result.stdout


def mirror_url() -> str:
    """Return the URL of the Debian mirror that this machine uses."""
    command = ["apt-get", "indextargets", "--format", "$(REPO_URI) $(ORIGIN)/$(LABEL)"]
    output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    for line in output.splitlines():
        address, _, origin = line.partition(" ")
        if origin == "Debian/Debian":
            return address
    raise NotFoundError("apt-get has no lists of Debian's packages: run apt-get update")


def _libraries(apt: _Apt, packages: tuple[str, ...]) -> list[str]:
    needed = re.findall(r"^Inst (z?lib\S+)", apt("install", "--simulate", *packages), re.MULTILINE)
    return [name for name in needed if name not in _OMITTED_LIBRARIES]


def _unpack(apt: _Apt, packages: tuple[str, ...], root: Path) -> None:
    apt("download", *packages, directory=root)
    for package in root.glob("*.deb"):
        subprocess.run(["dpkg-deb", "--extract", package, root], check=True)
        package.unlink()


@contextmanager
def locked(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on a directory, because tests run in parallel."""
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
