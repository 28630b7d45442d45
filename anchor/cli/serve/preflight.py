"""Checks that run before a node or cluster starts, so that it fails early with a clear error.

Each check raises :class:`StartError` with the cause and the remedy.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import socket
import time
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.options.options import INSECURE_VARIABLE
from anchor.cli.terminal.errors import StartError
from anchor.conventions.files import read_bytes
from anchor.conventions.text import printable
from anchor.security.tls_marker import requires_tls
from anchor.settings import DISK_FULL_ERRORS, LOCK_FILE, S3_SCHEME, join_address
from anchor.system import listening
from anchor.system.file_status import exists, is_dir

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from anchor.cli.parse.actions import RunCluster
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings

BACKLOG = 2048
# How long to wait for a just-killed process to release the data directory, and then its ports.
LOCK_WAIT_SECONDS = 3.0
PORT_WAIT_SECONDS = 1.0
POLL_SECONDS = 0.02


class PortInUse(StartError):  # noqa: N818 - reads as a condition
    """Another process is listening on the port."""


def wait_for_directory_lock(directory: Path, sleep: Callable[[float], None] = time.sleep) -> float:
    """Wait for a just-killed process to release the data directory's lock.

    Returns how many seconds to wait for its ports: 0 if the directory was never used.
    """
    try:
        descriptor = os.open(directory / LOCK_FILE, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return 0.0
    try:
        deadline = time.monotonic() + LOCK_WAIT_SECONDS
        while _is_locked(descriptor) and time.monotonic() < deadline:
            sleep(POLL_SECONDS)
    finally:
        os.close(descriptor)
    return PORT_WAIT_SECONDS


def _is_locked(descriptor: int) -> bool:
    """Return whether another process holds the lock. Missing flock support is reported later."""
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def listen(host: str, port: int, flag: str, retry_seconds: float = 0.0) -> socket.socket:
    """Listen on a TCP port, retrying for ``retry_seconds`` while it is in use."""
    deadline = time.monotonic() + retry_seconds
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
        error_class = PortInUse if error.errno == errno.EADDRINUSE else StartError
        raise error_class(_listen_error(join_address(host, port), flag, error)) from None


def check_port_free(host: str, port: int, flag: str, retry_seconds: float = 0.0) -> None:
    """Bind and release a port, to report an error before the real listener starts."""
    listen(host, port, flag, retry_seconds).close()


def _listen_error(address: str, flag: str, error: OSError) -> str:
    if error.errno == errno.EADDRINUSE:
        return f"{address}: the port is in use. Stop the process using it, or change {flag}."
    if error.errno == errno.EACCES:
        return f"{address}: permission denied. Choose a {flag} of 1024 or above."
    if error.errno == errno.EAFNOSUPPORT:
        return f"{address}: IPv6 is disabled on this machine. Choose an IPv4 address as --host."
    if error.errno == errno.EADDRNOTAVAIL:
        return f"{address}: this machine has no such address. Choose another --host."
    if isinstance(error, socket.gaierror):
        return f"{address}: cannot resolve the host name ({error.strerror}). Choose another --host."
    return f"{address}: cannot listen: {error.strerror or error}. Choose another {flag}."


def check_directory(directory: Path) -> None:
    """Check that the data directory is writable, creating it if necessary.

    A full disk is not an error for an existing node, which uses its reserve or waits for space.
    """
    shown = printable(str(directory))
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        check_writable(directory)
    except FileExistsError:
        raise StartError(f"--dir {shown}: is not a directory. Choose another --dir.") from None
    except OSError as error:
        if error.errno in DISK_FULL_ERRORS and exists(directory / LOCK_FILE):
            return
        raise StartError(f"--dir {shown}: {_write_error(error, directory)}") from None


def check_writable(directory: Path) -> None:
    """Test writing with an unnamed temporary file, or check permissions if that is unsupported."""
    try:
        descriptor = os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600)
    except (AttributeError, OSError) as error:
        # O_TMPFILE is probably unsupported here; permission errors are detected below.
        if isinstance(error, OSError) and error.errno in {*DISK_FULL_ERRORS, errno.EROFS}:
            raise
        if not os.access(directory, os.W_OK | os.X_OK):
            raise PermissionError(errno.EACCES, "", str(directory)) from None
        return
    try:
        os.write(descriptor, b"anchor")
    finally:
        os.close(descriptor)


def _write_error(error: OSError, directory: Path) -> str:
    path = f" ({printable(str(error.filename))})" if error.filename else ""
    if error.errno in {errno.EACCES, errno.EPERM}:
        return f"cannot write: permission denied{path}. Change its owner, or choose another --dir."
    if error.errno == errno.EROFS:
        return f"cannot write: the file system is read-only{path}. Choose another --dir."
    if error.errno in DISK_FULL_ERRORS:
        from anchor.storage.disk_space import lacks_inodes  # noqa: PLC0415 - loads RocksDB

        if lacks_inodes(directory):
            return f"cannot write: no inodes are left{path}. Delete files, or choose another --dir."
        return f"cannot write: the disk is full{path}. Free some space, or choose another --dir."
    if error.errno == errno.ENOTDIR:
        return f"cannot create: part of the path is a file{path}. Choose another --dir."
    return f"cannot write: {error.strerror or error}{path}. Check the disk."


def load_credentials(settings: Settings) -> Credentials | None:
    """Load and check the node's TLS credentials, if TLS is enabled."""
    if settings.credentials is None:
        return None
    from anchor.security.credentials import BadCredentials, Credentials  # noqa: PLC0415 - ssl

    try:
        return Credentials(settings.credentials, settings.node_id)
    except BadCredentials as error:
        raise StartError(str(error)) from None


def check_settings(settings: Settings, environ: Mapping[str, str]) -> Credentials | None:
    """Run the checks that change nothing, and return the node's TLS credentials, if any."""
    check_blake2()
    credentials = load_credentials(settings)
    check_plaintext(settings)
    check_s3_variables(settings, environ)
    check_witness_files(settings)
    return credentials


def check_blake2() -> None:
    """Check that Python computes the digests in stored data. RHEL's refuses in FIPS mode."""
    try:
        hashlib.blake2b(digest_size=8)
    except TypeError, ValueError:
        raise StartError(
            "this Python refuses BLAKE2, as in FIPS mode, but anchor's stored data needs it. Use "
            "the standalone file, which has its own Python (see: anchor.pyz help deploy)."
        ) from None


def check_plaintext(settings: Settings) -> None:
    """Check that a node without TLS exposes nothing, unless it has ``--insecure``.

    Passwords make no difference, because they do not keep another node from joining.
    """
    if settings.credentials is not None or settings.is_insecure:
        return
    try:
        _, (address, *_) = listening.resolve(settings.host, settings.port)
    except OSError as error:
        raise StartError(_listen_error(settings.bind_address, "--host", error)) from None
    if _has_required_tls(settings.directory):
        subject = f"--dir {printable(str(settings.directory))}: this data has required TLS, and"
    elif not listening.is_loopback(address):
        subject = f"--host {settings.host}: other machines can connect, and"
    else:
        return
    raise StartError(
        f"{subject} without TLS anyone who reaches the ports can read and change all keys. Pass "
        "--secure DIR (see: anchor.pyz help security), or accept that with --insecure or "
        f"{INSECURE_VARIABLE}=1."
    )


def _has_required_tls(directory: Path) -> bool:
    try:
        return requires_tls(directory)
    except PermissionError:
        return False  # A start fails in check_directory, but any user may do a dry run.
    except OSError as error:
        raise StartError(
            f"--dir {printable(str(directory))}: cannot check whether this data requires TLS: "
            f"{error.strerror}. Check the path and the disk."
        ) from None


def check_s3_variables(settings: Settings, environ: Mapping[str, str]) -> None:
    """Check the variables that configure S3. The storage itself may be down, and is not asked."""
    for flag, location in (("--backup-to", settings.backup_to), ("--witness", settings.witness)):
        if isinstance(location, str) and location.startswith(S3_SCHEME):
            from anchor.security.s3_config import S3Config  # noqa: PLC0415 - rarely needed

            try:
                S3Config.from_environment(environ)
            except ValueError as error:
                raise StartError(f"{flag} {location}: {printable(str(error))}") from None


def check_witness_files(settings: Settings) -> None:
    """Check that the credentials for a witness in another cluster are readable."""
    for flag, path in (
        ("--witness-ca", settings.witness_ca),
        ("--witness-token-file", settings.witness_token_file),
        ("--witness-cert", settings.witness_cert),
        ("--witness-key", settings.witness_key),
    ):
        try:
            if path is not None:
                read_bytes(path)
        except OSError as error:
            reason = f"cannot read the file: {error.strerror}"
            raise StartError(f"{flag} {printable(str(path))}: {reason}") from None


def witness_directory(settings: Settings) -> Path | None:
    """Return the location of the witness if that is a directory."""
    return Path(settings.witness) if settings.witness.startswith("/") else None


def _create_witness_directory(settings: Settings) -> None:
    """Create it for a local cluster, whose nodes share every directory."""
    if (directory := witness_directory(settings)) is not None:
        try:
            directory.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            problem = f"cannot create the directory: {error.strerror}"
            raise StartError(f"--witness {directory}: {problem}. Choose another.") from None


def check_clock(
    monotonic: Callable[[], float] = time.monotonic, sleep: Callable[[float], None] = time.sleep
) -> None:
    """Check that the monotonic clock advances; elections and leases depend on it."""
    try:
        before = monotonic()
        sleep(0.002)
        after = monotonic()
    except OSError as error:
        reason = error.strerror or error
        raise StartError(f"clock: cannot read it: {reason}. Check the system clock.") from None
    if after <= before:
        raise StartError(
            "clock: the monotonic clock does not advance. Disable any tool that fakes time."
        )


def check_cluster(plan: RunCluster) -> None:
    """Check the ports and directory of a local cluster, and raise all errors together."""
    check_blake2()
    errors: list[str] = []
    for node in plan.nodes:
        check_plaintext(node)
        retry_seconds = wait_for_directory_lock(node.directory)
        for port in (node.port, node.http_port):
            flag = "--port" if port == node.port else "--http-port"
            _collect_errors(errors, check_port_free, node.host, port, flag, retry_seconds)
    _collect_errors(errors, _check_cluster_directory, plan.directory, len(plan.nodes))
    _collect_errors(errors, check_s3_variables, plan.nodes[0], os.environ)
    _collect_errors(errors, check_witness_files, plan.nodes[0])
    _collect_errors(errors, _create_witness_directory, plan.nodes[0])
    if errors:
        raise StartError(*errors)


def _check_cluster_directory(directory: Path, size: int) -> None:
    """Check that the directory is writable, and does not hold a larger cluster."""
    check_directory(directory)
    try:
        extra = [n for n in range(size + 1, 10) if is_dir(directory / f"node{n}")]
    except OSError as error:
        shown = printable(str(directory))
        raise StartError(f"--dir {shown}: {_write_error(error, directory)}") from None
    if extra:
        raise StartError(
            f"--cluster {size}: {directory} also holds the data of node{extra[-1]}. "
            f"Use --cluster {extra[-1]}, or another --dir."
        )


def _collect_errors(errors: list[str], check: Callable[..., None], *arguments: object) -> None:
    try:
        check(*arguments)
    except StartError as error:
        errors += error.lines
