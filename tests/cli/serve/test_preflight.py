"""Start-up checks and their error messages."""

from __future__ import annotations

import errno
import fcntl
import os
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from anchor.cli import run
from anchor.cli.parse import parse_command_line
from anchor.cli.serve import preflight, run_node
from anchor.cli.terminal.errors import StartError
from anchor.settings import LOCK_FILE
from anchor.storage.disk_space import DiskSpace
from anchor.system.sd_notify import ServiceManager
from tests.support.failing_stat import fail_stat


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "::1", "0.0.0.0", "::"])  # noqa: S104
def test_listen_works_on_names_ipv4_ipv6_and_wildcards(host: str) -> None:
    with preflight.listen(host, 0, "--http-port") as listener:
        port = listener.getsockname()[1]
        socket.create_connection(("::1" if ":" in host else "127.0.0.1", port)).close()


@pytest.mark.parametrize("error", [TypeError, ValueError])
@pytest.mark.parametrize("line", ["--id a --port 7001 --dry-run", "recover --show"])
def test_a_python_in_fips_mode_is_named_as_the_cause(
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    line: str,
    error: type[Exception],
) -> None:
    plan = parse_command_line([*line.split(), f"--dir={tmp_path}"], {}, "anchor")
    monkeypatch.setattr(preflight, "hashlib", Mock(blake2b=Mock(side_effect=error)))
    with pytest.raises(StartError, match="refuses BLAKE2, as in FIPS mode"):
        run._execute(plan)


def test_port_in_use_error_names_the_flag() -> None:
    with preflight.listen("127.0.0.1", 0, "--port") as listener:
        port = listener.getsockname()[1]
        with pytest.raises(StartError) as failure:
            preflight.check_port_free("127.0.0.1", port, "--port")
    assert failure.value.lines == (
        (f"127.0.0.1:{port}: the port is in use. Stop the process using it, or change --port."),
    )


@pytest.mark.system
def test_start_waits_for_the_port_of_an_exiting_predecessor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "PORT_WAIT_SECONDS", 60 * preflight.PORT_WAIT_SECONDS)
    script = (
        "import fcntl, socket, sys\n"
        "lock = open(sys.argv[1], 'w'); fcntl.flock(lock, fcntl.LOCK_EX)\n"
        "listener = socket.create_server(('127.0.0.1', 0))\n"
        "print(listener.getsockname()[1], flush=True); sys.stdin.read()\n"
        "lock.close(); print('unlocked', flush=True); import time; time.sleep(0.2)\n"
    )
    predecessor = subprocess.Popen(
        [sys.executable, "-c", script, str(tmp_path / LOCK_FILE)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert predecessor.stdout is not None
    assert predecessor.stdin is not None
    port = int(predecessor.stdout.readline())
    sleeps: list[float] = []

    def stop_predecessor(seconds: float) -> None:
        assert predecessor.stdin is not None
        sleeps.append(seconds)
        predecessor.stdin.close()
        time.sleep(seconds)

    retry_seconds = preflight.wait_for_directory_lock(tmp_path, stop_predecessor)
    preflight.check_port_free("127.0.0.1", port, "--port", retry_seconds)
    assert sleeps
    predecessor.stdout.close()
    assert predecessor.wait() == 0


def test_wait_for_the_directory_lock_is_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "LOCK_WAIT_SECONDS", 0.1)
    with (tmp_path / LOCK_FILE).open("w") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        assert preflight.wait_for_directory_lock(tmp_path) > 0


def test_no_wait_for_an_unused_directory(tmp_path: Path) -> None:
    assert preflight.wait_for_directory_lock(tmp_path) == 0


def test_port_in_time_wait_counts_as_free() -> None:
    with preflight.listen("127.0.0.1", 0, "--port") as listener:
        port = listener.getsockname()[1]
        client = socket.create_connection(("127.0.0.1", port))
        served, _ = listener.accept()
        served.close()  # the side that closes first keeps the TIME_WAIT
        client.close()
    preflight.check_port_free("127.0.0.1", port, "--port")


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (OSError(errno.EACCES, "x"), "permission denied. Choose a --port of 1024 or above."),
        (OSError(errno.EADDRNOTAVAIL, "x"), "this machine has no such address"),
        (OSError(errno.EAFNOSUPPORT, "x"), "IPv6 is disabled on this machine"),
        (OSError(errno.EMFILE, "Too many open files"), "cannot listen: Too many open files"),
        (socket.gaierror(-2, "Name or service not known"), "cannot resolve the host name"),
    ],
)
def test_listen_errors_are_explained(
    monkeypatch: pytest.MonkeyPatch, error: OSError, message: str
) -> None:

    def fail(*_: object, **__: object) -> None:
        raise error

    monkeypatch.setattr(socket, "getaddrinfo", fail)
    with pytest.raises(StartError, match=message):
        preflight.listen("host", 80, "--port")


def test_cannot_listen_on_an_address_of_another_machine() -> None:
    """192.0.2.0/24 is reserved for documentation (RFC 5737)."""
    with pytest.raises(StartError, match="this machine has no such address"):
        preflight.listen("192.0.2.1", 0, "--port")


def test_data_directory_is_created_with_mode_700(tmp_path: Path) -> None:
    directory = tmp_path / "a" / "b"
    preflight.check_directory(directory)
    preflight.check_directory(directory)
    assert directory.stat().st_mode & 0o777 == 0o700
    assert list(directory.iterdir()) == []


def test_file_in_the_directory_path_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_text("")
    with pytest.raises(StartError, match="is not a directory"):
        preflight.check_directory(path)
    with pytest.raises(StartError, match="part of the path is a file"):
        preflight.check_directory(path / "x")


@pytest.mark.parametrize(
    ("number", "message"),
    [
        (errno.EACCES, "permission denied"),
        (errno.EROFS, "the file system is read-only"),
        (errno.ENOSPC, "the disk is full"),
        (errno.EDQUOT, "the disk is full"),
        (errno.EIO, "Check the disk"),
    ],
)
def test_unwritable_directory_error_has_the_path_and_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int, message: str
) -> None:

    def fail(directory: Path) -> None:
        raise OSError(number, os.strerror(number), str(directory))

    monkeypatch.setattr(preflight, "check_writable", fail)
    with pytest.raises(StartError, match=message) as failure:
        preflight.check_directory(tmp_path)
    (line,) = failure.value.lines
    assert line.startswith(f"--dir {tmp_path}: ")


def test_full_disk_is_an_error_only_for_a_new_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An existing node has its own space reserve."""

    def fail(directory: Path) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(directory))

    monkeypatch.setattr(preflight, "check_writable", fail)
    with pytest.raises(StartError, match="the disk is full"):
        preflight.check_directory(tmp_path)
    (tmp_path / LOCK_FILE).touch()
    preflight.check_directory(tmp_path)


def test_permissions_are_checked_where_o_tmpfile_is_unsupported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reasons = iter([errno.EOPNOTSUPP, errno.EOPNOTSUPP, errno.ENOSPC])

    def fail(*_: object) -> int:
        raise OSError(next(reasons), "x")

    monkeypatch.setattr(os, "open", fail)
    preflight.check_directory(tmp_path)
    monkeypatch.setattr(os, "access", lambda *_: False)
    with pytest.raises(StartError, match="permission denied"):
        preflight.check_directory(tmp_path)
    with pytest.raises(StartError, match="the disk is full"):
        preflight.check_directory(tmp_path)


def test_stopped_clock_is_an_error() -> None:
    with pytest.raises(StartError, match="does not advance"):
        preflight.check_clock(lambda: 1.0, lambda _: None)
    preflight.check_clock()


def test_unreadable_clock_is_an_error() -> None:

    def fail() -> float:
        raise OSError(errno.EPERM, "Operation not permitted")

    with pytest.raises(StartError, match="cannot read it: Operation not permitted"):
        preflight.check_clock(fail, lambda _: None)


class _Restarted(Exception):  # noqa: N818 - the expected outcome
    """Raised in place of ``os.execv``."""


@pytest.mark.parametrize("free_readings", [[1 << 50], [0, 0, 1 << 50]])
def test_restart_after_disk_full_waits_even_if_space_appears_free(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, free_readings: list[int]
) -> None:
    """An exceeded user quota does not show as low free space, and would cause a tight loop."""
    slept: list[float] = []
    free = iter([free_readings[0], *free_readings])  # The first is for the log line.

    def start(*_: object) -> None:
        raise _Restarted

    monkeypatch.setattr(signal, "signal", lambda *_: None)
    monkeypatch.setattr(time, "sleep", slept.append)
    monkeypatch.setattr(os, "execv", start)
    monkeypatch.setattr(DiskSpace, "free_bytes", lambda _self: next(free))
    with pytest.raises(_Restarted):
        run_node._restart_when_space_is_free(tmp_path, ServiceManager({}), [])
    assert len(slept) == len(free_readings)
    assert min(slept) >= 1


@pytest.mark.parametrize("name", ["data", "x" * 300], ids=["unreadable", "too long"])
@pytest.mark.parametrize("code", [errno.EACCES, errno.EIO])
def test_a_local_cluster_reports_an_unusable_directory_once(tmp_path, monkeypatch, name, code):
    monkeypatch.setattr(preflight, "check_port_free", Mock())
    plan = parse_command_line(["--cluster=2", "--insecure", f"--dir={tmp_path / name}"], {}, "a")
    fail_stat(monkeypatch, "node3", code)
    with pytest.raises(StartError) as raised:
        preflight.check_cluster(plan)
    (line,) = raised.value.lines
    assert line.startswith(f"--dir {tmp_path}")
    assert "cannot write" in line
