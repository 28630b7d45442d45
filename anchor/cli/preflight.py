"""What is checked before a node or a cluster starts, so that it fails early and in one line.

Each check raises :class:`StartError`: what, why, and what to do.
"""

from __future__ import annotations

import errno
import fcntl
import os
import socket
import sys
import time
from typing import TYPE_CHECKING

from anchor.cli.config.value_types import printable
from anchor.settings import DISK_FULL_ERRORS, LOCK_FILE, join_address
from anchor.system import listening

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from anchor.cli.parse import RunCluster

BACKLOG = 2048
# What was killed a moment ago may take so long to end, and its ports so long to be free after that.
PREDECESSOR_SECONDS = 3.0
PORT_SECONDS = 1.0
POLL_SECONDS = 0.02


class StartError(Exception):
    """The start failed for reasons a person can mend; one line for each."""

    def __init__(self, *lines: str) -> None:
        super().__init__("; ".join(lines))
        self.lines = lines


class PortInUse(StartError):  # noqa: N818 - named for what it is
    """Somebody listens there, at least at this moment."""


def await_predecessor(directory: Path, sleep: Callable[[float], None] = time.sleep) -> float:
    """Let a process that was killed a moment ago leave this data directory.

    Returns how many seconds to wait for its ports: none where there never was one.
    """
    try:
        file = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return 0.0
    try:
        deadline = time.monotonic() + PREDECESSOR_SECONDS
        while _is_locked(file) and time.monotonic() < deadline:
            sleep(POLL_SECONDS)
    finally:
        os.close(file)
    return PORT_SECONDS


def _is_locked(file: int) -> bool:
    """Whether somebody has the file; where there are no locks, the opening says so."""
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def listen(host: str, port: int, flag: str, patience_seconds: float = 0.0) -> socket.socket:
    """Bind and listen on a TCP port; one that is in use may become free for so long."""
    deadline = time.monotonic() + patience_seconds
    while True:
        try:
            return _listen(host, port, flag)
        except PortInUse:
            if time.monotonic() >= deadline:
                raise
            time.sleep(POLL_SECONDS)


def _listen(host: str, port: int, flag: str) -> socket.socket:
    try:
        return listening.listen(host, port, BACKLOG)
    except OSError as error:
        kind_of_error = PortInUse if error.errno == errno.EADDRINUSE else StartError
        raise kind_of_error(_cannot_listen(join_address(host, port), flag, error)) from None


def check_port_free(host: str, port: int, flag: str, patience_seconds: float = 0.0) -> None:
    """Bind a port for a moment: what will listen there would say so later."""
    listen(host, port, flag, patience_seconds).close()


def _cannot_listen(where: str, flag: str, error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"{where}: the port is in use. Stop what listens there, or give another {flag}."
    if error.errno == errno.EACCES:
        return f"{where}: no right to listen there. Give a {flag} of 1024 or above."
    if error.errno in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}:
        return f"{where}: this machine has no such address. Give another --host."
    if isinstance(error, socket.gaierror):
        return f"{where}: the name means no address ({error.strerror}). Give another --host."
    return f"{where}: cannot listen: {error.strerror or error}. Give another {flag}."


def check_directory(directory: Path) -> None:
    """Make sure the data directory can be written; it is made if it is not there yet.

    A node that has been there may come back to a full disk: it has room of its own, or waits.
    """
    shown = printable(str(directory))
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_nameless_file(directory)
    except FileExistsError:
        raise StartError(f"--dir {shown}: is not a directory. Give another --dir.") from None
    except OSError as error:
        if error.errno in DISK_FULL_ERRORS and (directory / LOCK_FILE).exists():
            return
        raise StartError(f"--dir {shown}: {_why_unwritable(error)}") from None


def write_nameless_file(directory: Path) -> None:
    """Write a few bytes that leave no trace; where that cannot be done, look at the rights."""
    try:
        file = os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600)
    except (AttributeError, OSError) as error:
        # Not this system, or not this file system: the other reasons come back below.
        if isinstance(error, OSError) and error.errno in {*DISK_FULL_ERRORS, errno.EROFS}:
            raise
        if not os.access(directory, os.W_OK | os.X_OK):
            raise PermissionError(errno.EACCES, "", str(directory)) from None
        return
    try:
        os.write(file, b"anchor")
    finally:
        os.close(file)


def _why_unwritable(error: OSError) -> str:
    at = f" ({printable(str(error.filename))})" if error.filename else ""
    if error.errno in {errno.EACCES, errno.EPERM}:
        return f"cannot be written: permission denied{at}. Change its owner, or give another --dir."
    if error.errno == errno.EROFS:
        return f"cannot be written: the file system is read-only{at}. Give another --dir."
    if error.errno in DISK_FULL_ERRORS:
        return f"cannot be written: the disk is full{at}. Make room, or give another --dir."
    if error.errno == errno.ENOTDIR:
        return f"cannot be made: part of the path is a file{at}. Give another --dir."
    return f"cannot be written: {error.strerror or error}{at}. Check the disk."


def check_workers(count: int | None, platform: str = sys.platform) -> None:
    """Make sure that processes can pass connections on to each other, if there shall be some."""
    if count and platform != "linux":
        raise StartError("--workers: needs Linux. Leave it out.")


def check_clock(
    monotonic: Callable[[], float] = time.monotonic, sleep: Callable[[float], None] = time.sleep
) -> None:
    """Make sure time passes: elections and leases are measured by the monotonic clock."""
    try:
        before = monotonic()
        sleep(0.002)
        after = monotonic()
    except OSError as error:
        raise StartError(f"clock: cannot be read: {error.strerror or error}. Mend it.") from None
    if after <= before:
        raise StartError(
            "clock: the monotonic clock stands still or runs backwards. Leave out what fakes it."
        )


def check_cluster(plan: RunCluster) -> None:
    """Raise all that stands against the start of a cluster in one go."""
    wrong: list[str] = []
    for node in plan.nodes:
        patience_seconds = await_predecessor(node.directory)
        for port in (node.port, node.http_port):
            flag = "--port" if port == node.port else "--http-port"
            _gather(wrong, check_port_free, node.host, port, flag, patience_seconds)
    _gather(wrong, check_directory, plan.directory)
    size = len(plan.nodes)
    extra = [n for n in range(size + 1, 10) if (plan.directory / f"node{n}").is_dir()]
    if extra:
        wrong.append(
            f"--cluster {size}: {plan.directory} holds the data of node{extra[-1]} too. "
            f"Give --cluster {extra[-1]}, or another --dir."
        )
    if wrong:
        raise StartError(*wrong)


def _gather(wrong: list[str], check: Callable[..., None], *arguments: object) -> None:
    try:
        check(*arguments)
    except StartError as error:
        wrong += error.lines
