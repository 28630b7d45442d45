"""Boots systemd in new namespaces, on an in-memory overlay of this machine's file system.

Writes are discarded at the end. The machine has only the services that a test installs, and only a
loopback network until a test connects it to another machine.
"""

from __future__ import annotations

import itertools
import os
import signal
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Self

from tests.support.cluster.processes import children_of
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.waiting import eventually

SYSTEMD = Path("/lib/systemd/systemd")
CGROUPS = (Path("/sys/fs/cgroup/unified"), Path("/sys/fs/cgroup"))
UMASK = 0o022  # Under a stricter one, only root could enter the root directory of the overlay.
ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "LC_ALL": "C.UTF-8",
    # Without a cache directory, every start of anchor.pyz verifies all unpacked files.
    "XDG_CACHE_HOME": "/var/cache/root",
    "XDG_CONFIG_HOME": "/root/.machine-config",  # without the default certificates of this host
}
ROOT_CACHE = f"{ENVIRONMENT['XDG_CACHE_HOME']}/anchor"
_NUMBERS = itertools.count()

# Runs as root in the new namespaces. $1 is an empty directory for the overlay, $2 is the
# directory to mount at /mnt/nas, if any, and $3 is the prefix of the system's Python.
_BOOT = r"""
set -eu
mount --make-rprivate /
mount -t tmpfs tmpfs "$1"
mkdir "$1"/upper "$1"/work "$1"/root
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$1"/root
cd "$1"/root
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
for name in null zero full random urandom tty; do
    touch dev/$name
    mount --bind /dev/$name dev/$name
done
mkdir dev/shm dev/pts
mount -t tmpfs -o mode=1777 tmpfs dev/shm
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
mount -t tmpfs -o mode=755 tmpfs run
[ -z "$2" ] || { mkdir -p mnt/nas && mount --bind "$2" mnt/nas; }
mkdir -p opt/system-python
mount --bind "$3" opt/system-python
rm -f usr/bin/python3* usr/local/bin/python3*
ln -s /opt/system-python/bin/python3.14 usr/bin
ln -s python3.14 usr/bin/python3
rm -rf etc/systemd/system etc/fstab etc/machine-id
rm -rf lib/systemd/system/*.wants lib/systemd/system-generators
mkdir -p etc/systemd/system var/log/journal
systemd-id128 new >etc/machine-id
cat >etc/systemd/system/machine.target <<UNIT
[Unit]
Requires=systemd-journald.service multi-user.target
After=systemd-journald.service multi-user.target
UNIT
ip link set lo up
mkdir old
pivot_root . old
# Outside a container, systemd itself shares all mounts, so that services see later ones.
exec chroot . sh -c 'umount -l /old && mount --make-rshared / && exec \
    env -i container=test PATH=/usr/sbin:/usr/bin \
    /lib/systemd/systemd --unit=machine.target --show-status=no --log-target=console' </dev/null
"""


def why_unavailable() -> str | None:
    """Return why systemd cannot be booted here, or None if it can."""
    if os.geteuid() != 0:
        return "needs root, for namespaces and mounts"
    if not SYSTEMD.exists():
        return "needs systemd (Debian's package systemd)"
    if not any((path / "cgroup.procs").exists() for path in CGROUPS):
        return f"{UNSUPPORTED}cgroup v2"
    return None


class Machine:
    """A booted systemd, stopped when the context exits. It has ``nas`` at ``/mnt/nas``."""

    def __init__(self, directory: Path, nas: Path | None = None) -> None:
        self._nas = nas or ""
        self._directory = directory / "machine"
        self._log = directory / "boot.log"
        root = next(path for path in CGROUPS if (path / "cgroup.procs").exists())
        self._cgroup = root / f"anchor-test-{os.getpid()}-{next(_NUMBERS)}"

    def __enter__(self) -> Self:
        self._directory.mkdir()
        self._cgroup.mkdir()
        # The current cgroup becomes the root of the cgroup namespace, so enter it before unshare.
        enter = 'echo $$ >"$0"/cgroup.procs; exec unshare --mount --pid --uts --ipc --net --cgroup '
        enter += '--fork bash -c "$1" boot "${@:2}"'
        arguments = self._directory, self._nas, sys.base_prefix
        with self._log.open("w") as log:
            self._process = subprocess.Popen(
                ["bash", "-c", enter, self._cgroup, _BOOT, *arguments],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                umask=UMASK,
            )
        try:
            eventually("systemd has booted", self._is_up)
        except BaseException as error:
            error.add_note(self._log.read_text())
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.power_off()

    def power_off(self) -> None:
        """Kill PID 1, which kills all other processes of the machine."""
        if self._process.returncode is not None and not self._cgroup.exists():
            return  # its process ID may have been reused
        for child in children_of(self._process.pid):
            os.kill(child, signal.SIGKILL)
        self._process.wait()
        for directory, _, _ in os.walk(self._cgroup, topdown=False):
            eventually("its processes are gone", partial(_remove, directory))

    def _is_up(self) -> bool:
        assert self._process.poll() is None, "systemd has exited"
        return self.run("systemctl", "is-system-running").stdout.strip() == "running"

    def fill_cache(self, source: Path, cache: str = ROOT_CACHE) -> None:
        """Copy the builds of ``pyz_cache``. Any later owner of the cache can update them."""
        script = 'install -dm700 "$1" && cp -R "$0"/* "$1" && chmod 777 "$1"/*'
        done = self.run("sh", "-c", script, source, cache)
        assert done.returncode == 0, done.stderr

    def connect(self, other: Machine, port: str, bridge: str) -> None:
        """Give another machine the interface ``eth0``, on a new port of a bridge of this one."""
        # Only the network is entered, because the other machine's process is not visible here.
        link = "nsenter", f"--target={self._first_process()}", "--net", "ip", "link"
        peer = "peer", "name", "eth0", "netns", str(other._first_process())
        subprocess.run([*link, "add", port, "type", "veth", *peer], check=True)
        subprocess.run([*link, "set", port, "master", bridge, "up"], check=True)

    def _first_process(self) -> int:
        return next(iter(children_of(self._process.pid)), 0)

    def run(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        """Run a command in the machine as root."""
        first = self._first_process()
        return subprocess.run(
            ["nsenter", f"--target={first}", "--all", "--root", "--wd", *command],
            env=ENVIRONMENT,
            umask=UMASK,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )


def _remove(directory: str) -> bool:
    with suppress(OSError):
        Path(directory).rmdir()
    return not Path(directory).exists()
