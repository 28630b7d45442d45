"""Runs a container until its first process exits: ``python container.py FILE``, as root.

FILE holds a :class:`Container` as JSON. The container joins the pod's network namespace and gets
its own mount, UTS and IPC namespaces, and its own PID namespace unless the pod shares one. This
module has few imports so that it starts fast.
"""

from __future__ import annotations

import ctypes
import json
import os
import signal
import socket
import sys
import warnings  # noqa: F401 - os.execvpe would import it from the container's root
from pathlib import Path
from typing import NamedTuple

_READ_ONLY, _NO_SUID, _NO_DEVICES, _REMOUNT, _BIND, _RECURSIVE, _PRIVATE = (
    1, 2, 4, 32, 4096, 16384, 1 << 18,
)  # fmt: skip
_DETACH = 2
_DIE_WITH_PARENT, _DROP_FROM_BOUNDING_SET, _SET_NO_NEW_PRIVILEGES = 1, 24, 38
_NEW_NAMESPACES = 0x00020000 | 0x04000000 | 0x08000000  # mounts, UTS, IPC
_NEW_PROCESSES = 0x20000000
_DEVICES = ("null", "zero", "full", "random", "urandom", "tty")

_libc = ctypes.CDLL(None, use_errno=True)


class Container(NamedTuple):
    """The complete specification of a container."""

    network: str  # path of the pod's network namespace
    root: str  # the image's root directory, never modified
    scratch: str  # an empty directory to work in
    host_name: str
    mounts: list[tuple[str, str, bool]]  # source, target, read-only; mounted in this order
    user: int
    group: int
    groups: list[int]
    is_root_read_only: bool
    may_gain_privileges: bool
    dropped: list[int]  # capability numbers
    directory: str
    command: list[str]
    environment: dict[str, str]
    processes: str = ""  # path of a PID namespace that the pod's containers share


def run(container: Container) -> int:
    """Run the container and return its exit code, with 128 + N for signal N."""
    with Path(container.network).open() as network:
        _check(_libc.setns(network.fileno(), 0))
    if container.processes:
        with Path(container.processes).open() as processes:
            _check(_libc.setns(processes.fileno(), 0))
    _check(_libc.unshare(_NEW_NAMESPACES | (0 if container.processes else _NEW_PROCESSES)))
    child = os.fork()
    if not child:
        exec_container(container)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return 128 - code if code < 0 else code


def exec_container(container: Container) -> None:
    """Set up the container and exec its command."""
    _mount("none", "/", flags=_RECURSIVE | _PRIVATE)
    _enter(_make_root(container, Path(container.scratch)))
    socket.sethostname(container.host_name)
    os.setgroups(container.groups)
    for number in container.dropped:
        _check(_libc.prctl(_DROP_FROM_BOUNDING_SET, number, 0, 0, 0))
    os.setgid(container.group)
    os.setuid(container.user)
    _check(_libc.prctl(_DIE_WITH_PARENT, signal.SIGKILL, 0, 0, 0))  # setuid clears this
    if not container.may_gain_privileges:
        _check(_libc.prctl(_SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0))
    os.chdir(container.directory)
    os.execvpe(container.command[0], container.command, container.environment)  # noqa: S606


def _make_root(container: Container, scratch: Path) -> Path:
    """Mount a writable overlay on the image, then the special file systems and volumes."""
    _mount("tmpfs", scratch, "tmpfs")
    written, work, root = (scratch / name for name in ("written", "work", "root"))
    for path in (written, work, root):
        path.mkdir(0o755)
    layers = f"lowerdir={container.root},upperdir={written},workdir={work}"
    _mount("overlay", root, "overlay", data=layers)
    for name in ("proc", "sys", "dev"):
        (root / name).mkdir(exist_ok=True)
    _mount("proc", root / "proc", "proc", _NO_SUID | _NO_DEVICES)
    _mount("sysfs", root / "sys", "sysfs", _READ_ONLY | _NO_SUID | _NO_DEVICES)
    _make_devices(root / "dev")
    for source, target, is_read_only in container.mounts:
        _bind(Path(source), root / target.lstrip("/"), is_read_only=is_read_only)
    if container.is_root_read_only:
        _mount("none", root, flags=_REMOUNT | _READ_ONLY)
    return root


def _make_devices(directory: Path) -> None:
    _mount("tmpfs", directory, "tmpfs", _NO_SUID, "mode=755")
    for name in _DEVICES:
        _bind(Path("/dev", name), directory / name, is_read_only=False)
    (directory / "fd").symlink_to("/proc/self/fd")
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        (directory / name).symlink_to(f"/proc/self/fd/{number}")
    (directory / "shm").mkdir()
    _mount("shm", directory / "shm", "tmpfs", _NO_SUID | _NO_DEVICES, "mode=1777,size=64m")


def _bind(source: Path, target: Path, *, is_read_only: bool) -> None:
    if source.is_dir():
        target.mkdir(parents=True, exist_ok=True)
    else:
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    _mount(source, target, flags=_BIND | _RECURSIVE)
    if is_read_only:
        _mount("none", target, flags=_BIND | _REMOUNT | _READ_ONLY)


def _enter(root: Path) -> None:
    """Switch to the new root and detach the old one."""
    os.chdir(root)
    _check(_libc.pivot_root(b".", b"."))
    _check(_libc.umount2(b".", _DETACH))
    os.chdir("/")


def _mount(
    source: str | Path, target: str | Path, kind: str = "", flags: int = 0, data: str = ""
) -> None:
    words = (os.fsencode(source), os.fsencode(target), kind.encode() or None)
    _check(_libc.mount(*words, ctypes.c_ulong(flags), data.encode() or None), target)


def _check(result: int, about: str | Path = "") -> None:
    if result:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error), str(about))


if __name__ == "__main__":
    sys.exit(run(Container(**json.loads(Path(sys.argv[1]).read_text()))))
