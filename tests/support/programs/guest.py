"""Boots Debian in QEMU, for tests that need a kernel of their own or a reboot.

::

    with guest.booted(tmp_path, files) as machine:
        machine.run("ls /opt")  # a copy of the directory ``files``
        machine.reboot()

The guest has systemd, the pinned CPython, and the kernel's NFS server. Its image is built once
below ``.cache/guest``, which needs root. Writes survive a reboot, and are discarded at the end.

The processor is emulated in software, and there is no network card: commands travel over a serial
port. While the guest is busy, its clock counts instructions, so times that are measured inside it
hardly depend on this machine's load.
"""

from __future__ import annotations

import base64
import hashlib
import os
import platform
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import pytest

from build_zipapp import cpython
from tests.support.packaging.image import SUITE, add_python
from tests.support.plugins.tiers import UNSUPPORTED
from tests.support.programs import debian

CACHE = debian.CACHE.parent / "guest"

_PACKAGES = (
    "linux-image-cloud-amd64,systemd-sysv,udev,dbus,nfs-kernel-server,iproute2,procps,libstdc++6"
)
# A request is a line with a script in Base64. Its response has the exit code and the output.
_AGENT = """\
stty raw -echo
echo ready
while read -r script; do
    output=$(mktemp)
    bash -euc "$(echo "$script" | base64 -d)" </dev/null >"$output" 2>&1
    echo "$? $(base64 -w0 "$output")"
done
"""
_AGENT_UNIT = """\
[Service]
ExecStart=/bin/sh -c 'exec sh /usr/local/lib/agent.sh <>/dev/ttyS1 >&0'
Environment=HOME=/root LC_ALL=C.UTF-8
"""
_FILES = {
    "etc/hostname": "guest\n",
    "etc/hosts": "127.0.0.1 localhost guest\n",
    "etc/resolv.conf": "",
    "etc/fstab": "/dev/nvme0n2 /opt ext4 defaults\n",
    "etc/systemd/system/agent.service": _AGENT_UNIT,
    "usr/local/lib/agent.sh": _AGENT,
}
_KERNEL_OPTIONS = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet systemd.wants=agent.service"


class Guest:
    """A running guest."""

    def __init__(self, serial_port: TextIO) -> None:
        self._serial_port = serial_port
        self._wait_for_boot()

    def run(self, script: str) -> str:
        """Run a Bash script as root, and return its output. Each of its commands must succeed."""
        self._send(script)
        exit_code, _, encoded = self._receive().partition(" ")
        output = base64.b64decode(encoded).decode(errors="replace")
        assert exit_code == "0", f"{script} exited with {exit_code}:\n{output}"
        return output

    def wait_until(self, command: str) -> None:
        """Repeat a command until it succeeds, for at most two minutes on the guest's clock."""
        self.run(f"until {command}; do ((SECONDS < 120)); sleep 1; done")

    def reboot(self) -> None:
        """Shut down cleanly, and boot again. Services may still be starting afterwards."""
        self._send("systemctl reboot")
        self._wait_for_boot()

    def _wait_for_boot(self) -> None:
        while not self._receive().endswith("ready\n"):
            pass

    def _send(self, script: str) -> None:
        print(base64.b64encode(script.encode()).decode(), file=self._serial_port, flush=True)

    def _receive(self) -> str:
        line = self._serial_port.readline()
        assert line, "QEMU has exited"
        return line


@contextmanager
def booted(directory: Path, files: Path) -> Iterator[Guest]:
    """Boot a guest that has a copy of ``files`` at ``/opt``, or skip the test.

    ``directory`` receives the guest's disks and ``console.log``.
    """
    if platform.machine() != "x86_64":
        pytest.skip(f"{UNSUPPORTED}the guest's image can only be built on x86-64")
    try:
        command, image = _qemu(), _image()
    except debian.NotFoundError as error:
        pytest.skip(str(error))
    _make_disk(files, directory / "opt.img")
    command += ["-nodefaults", "-display", "none", "-nic", "none", "-m", "2G", "-cpu", "Nehalem"]
    command += ["-accel", "tcg", "-icount", "shift=0"]
    command += ["-kernel", f"{image}/vmlinuz", "-append", _KERNEL_OPTIONS]
    command += ["-device", "nvme,serial=guest"]  # this kernel needs no initrd for NVMe
    for name, disk in ("root", image / "root.img"), ("opt", directory / "opt.img"):
        command += ["-drive", f"id={name},file={disk},if=none,format=raw,snapshot=on"]
        command += ["-device", f"nvme-ns,drive={name}"]
    ours, theirs = socket.socketpair()
    command += ["-serial", f"file:{directory}/console.log"]
    command += ["-chardev", f"socket,id=agent,fd={theirs.fileno()}", "-serial", "chardev:agent"]
    environment = os.environ | {"TMPDIR": str(directory)}
    with theirs:
        process = subprocess.Popen(command, env=environment, pass_fds=[theirs.fileno()])
    with process, ours, ours.makefile("rw", errors="replace") as serial_port:
        try:
            yield Guest(serial_port)
        finally:
            process.kill()


def _qemu() -> list[str]:
    """Return the command that starts QEMU."""
    packages = "qemu-system-x86", "qemu-system-common", "qemu-system-data", "seabios"
    root = debian.unpack_packages("bookworm", *packages, with_libraries=True)
    libraries = "lib/x86_64-linux-gnu"
    return [
        *("env", f"LD_LIBRARY_PATH={root}/usr/{libraries}:{root}/{libraries}"),
        f"QEMU_MODULE_DIR={root}/usr/{libraries}/qemu",
        f"{root}/usr/bin/qemu-system-x86_64",
        *("-L", f"{root}/usr/share/qemu", "-L", f"{root}/usr/share/seabios"),
    ]


def _image() -> Path:
    """Return a directory with ``vmlinuz`` and ``root.img``, building it unless it is cached."""
    if os.geteuid() != 0:
        raise debian.NotFoundError("only root can build the guest's image")
    inputs = cpython.LOCK.read_text(), SUITE, _PACKAGES, _FILES
    image = CACHE / hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]
    with debian.locked(CACHE), tempfile.TemporaryDirectory(dir=CACHE) as scratch:
        if not image.exists():
            root, partial = Path(scratch, "root"), Path(scratch, "image")
            options = "--variant=apt", "--dpkgopt=force-unsafe-io", f"--include={_PACKAGES}"
            debian.bootstrap(SUITE, root, *options)
            add_python(root)
            for name, content in _FILES.items():
                (root / name).write_text(content)
            partial.mkdir()
            next(root.glob("boot/vmlinuz-*")).rename(partial / "vmlinuz")
            _make_disk(root, partial / "root.img")
            partial.rename(image)
    return image


def _make_disk(content: Path, disk: Path) -> None:
    """Write a sparse file with an ext4 file system."""
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", content, disk, "4G"], check=True)
