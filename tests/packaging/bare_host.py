"""A root file system without Python: the oldest supported glibc, BusyBox and ``anchor.pyz``."""

from __future__ import annotations

import platform
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.cli.namespaces import require_namespaces
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs import conda, debian

_GLIBC = (
    "ld-linux-x86-64.so.2", "libc.so.6", "libdl.so.2", "libm.so.6", "libnss_files.so.2",
    "libpthread.so.0", "librt.so.1", "libutil.so.1",
)  # fmt: skip
_ENTER = """
root=$1 cache=$2
shift 2
mount --rbind /dev "$root/dev"
mount --rbind /proc "$root/proc"
mount --bind "$cache" "$root/cache"
exec "$root/bin/chroot" "$root" /bin/env -i PATH=/bin HOME=/root SHIV_ROOT=/cache "$@"
"""


def fetch() -> tuple[Path, Path]:
    """Return the directory with the libraries of glibc 2.28, and BusyBox."""
    if platform.machine() != "x86_64":
        pytest.skip(f"{UNSUPPORTED}x86-64")
    prefix = conda.require_package("sysroot_linux-64=2.28").parent
    (libraries,) = prefix.glob("x86_64-*/sysroot/lib64")
    return libraries, debian.require_packages("bookworm", "busybox-static") / "bin/busybox"


class BareHost:
    """Creates the root, with ``file`` on its ``PATH``. It shares this process's network.

    The file unpacks into the directory ``cache``, which several hosts can share.
    """

    def __init__(self, root: Path, file: Path, cache: Path) -> None:
        require_namespaces()
        self.root = root
        self._cache = cache
        libraries, busybox = fetch()
        for name in ("bin", "cache", "dev", "etc", "proc", "root", "tmp"):
            (root / name).mkdir(parents=True)
        for name in _GLIBC:
            self.add(libraries / name, f"lib64/{name}")
        for name in subprocess.check_output([busybox, "--list"], text=True).split():
            if name != "busybox":
                (root / "bin" / name).symlink_to("busybox")
        self.add(busybox, "bin/busybox")
        self.add(file, "bin/anchor.pyz")
        (root / "etc/hosts").write_text("127.0.0.1 localhost\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")

    def add(self, file: Path, path: str) -> None:
        """Copy a file to a path that is relative to the root."""
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, self.root / path)

    def command(self, *arguments: str, **variables: str) -> list[str]:
        """Return a command line that becomes ``anchor.pyz`` in the root, without forking."""
        enter = ["unshare", "--map-root-user", "--mount", "sh", "-ec", _ENTER, "sh"]
        environment = [f"{name}={value}" for name, value in variables.items()]
        return [*enter, str(self.root), str(self._cache), *environment, "anchor.pyz", *arguments]

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run a subcommand."""
        command = self.command(*arguments, **variables)
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def output_of(self, *arguments: str, **variables: str) -> str:
        """Run a subcommand that must succeed, and return its output."""
        result = self.run(*arguments, **variables)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout
