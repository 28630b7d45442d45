"""The composition root of a node: checks the environment, wires the components and serves.

The imports inside functions must wait. Gunicorn's libraries read variables at import, which
``sanitize.clean_environment`` removes first, and the node's own modules belong in the forked and
monkey-patched worker: RocksDB's threads would not survive the fork.
"""

# ruff: noqa: PLC0415 - see above

from __future__ import annotations

import contextlib
import logging
import os
import signal
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from anchor.cli import process
from anchor.cli.options import address_checks
from anchor.cli.parse.launch import describe_launch
from anchor.cli.serve import logs, preflight
from anchor.cli.terminal.errors import StartError
from anchor.security.tls_marker import set_requires_tls
from anchor.settings import DISK_FULL_EXIT_CODE, RESTART_EXIT_CODE, VERSION, split_address
from anchor.system import gc_tuning, interpreter, line_writer, supervisor
from anchor.system.sd_notify import ServiceManager

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.http.origin_policy import OriginPolicy
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import ApiStore
    from anchor.cli.parse.actions import RunNode
    from anchor.node import Node
    from anchor.node.node import Fatal
    from anchor.node.store import Store
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings

_log = logging.getLogger("anchor.cli")
_DISK_POLL_SECONDS = 2.0  # interval between checks for free disk space


def run(plan: RunNode) -> NoReturn:
    """Run one node until it is stopped, and then exit."""
    gc_tuning.disable()
    settings = plan.settings
    manager = ServiceManager(os.environ)
    logs.configure(settings.node_id, settings.log_level, settings.log_format)
    credentials = preflight.check_settings(settings, os.environ)
    preflight.check_clock()
    preflight.check_directory(settings.directory)
    retry_seconds = preflight.wait_for_directory_lock(settings.directory)
    preflight.check_port_free(settings.host, settings.port, "--port", retry_seconds)
    listener = preflight.listen(settings.host, settings.http_port, "--http-port", retry_seconds)
    if listen_warning := address_checks.listen_warning(listener.getsockname()[0], settings):
        _log.warning("%s", listen_warning)
    if settings.workers is not None:
        _log.warning("--workers has no effect: one process serves all requests. Remove the option.")
    _log.info(
        "starting anchor %s: client URL %s://%s, peer address %s, data directory %s",
        VERSION,
        "http" if credentials is None else "https",
        settings.http_address,
        settings.address,
        settings.directory,
    )
    process.clean_environment()

    from anchor.api.limits import Limits
    from anchor.api.server import application

    with contextlib.closing(listener):
        starter = _node_starter(plan, application.fatal, credentials, manager)
        directory = str(settings.directory)
        security = application.ClientSecurity(
            _tls_acceptor(settings, credentials),
            _origin_policy(settings, credentials),
            has_console=not settings.no_ui,
        )
        limits = Limits.from_settings(settings)
        log_options = settings.node_id, settings.log_level, settings.log_format
        arguments = interpreter.own_arguments()
        on_failure = partial(_on_failure, log_options, directory, manager.variables, arguments)
        application.serve(limits, starter, listener, on_failure, directory, security)


def _on_failure(  # noqa: PLR0913, PLR0917 - only built-in types are pickled
    log_options: tuple[str, str, str],
    directory: str,
    systemd_variables: dict[str, str],
    arguments: list[str],
    message: str,
    code: int,
) -> int:
    """Handle an unexpected exit of the node's process.

    The supervisor imports this only then, possibly after an upgrade, so keep its signature.
    """
    logs.configure(*log_options)
    if message:
        _log.critical("%s", message)
    if code == DISK_FULL_EXIT_CODE:
        _restart_when_space_is_free(Path(directory), ServiceManager(systemd_variables), arguments)
    if code == RESTART_EXIT_CODE:
        _accept_stop_signals()
        _restart(ServiceManager(systemd_variables), arguments)
    return code


def _tls_acceptor(settings: Settings, credentials: Credentials | None) -> TlsAcceptor | None:
    if credentials is None:
        return None
    from anchor.api.net.tls_accept import TlsAcceptor

    return TlsAcceptor(credentials, settings.http_address, is_permissive=settings.is_permissive)


def _origin_policy(settings: Settings, credentials: Credentials | None) -> OriginPolicy:
    from anchor.api.http.origin_policy import OriginPolicy

    addresses = (settings.address, settings.http_address)
    names = {settings.host, *(split_address(address)[0] for address in addresses)}
    if credentials is None:
        return OriginPolicy(names, settings.allow_origins)
    return OriginPolicy(names, settings.allow_origins, lambda: credentials.current.hosts)


def _restart_when_space_is_free(
    directory: Path, manager: ServiceManager, arguments: list[str]
) -> NoReturn:
    """Wait for free disk space, then re-execute the program so that RocksDB is reopened.

    It waits only for the space needed to start; with little space a node still serves reads and
    deletes.
    """
    from anchor.storage.disk_space import START_BYTES, START_INODES, DiskSpace

    _accept_stop_signals()
    disk = DiskSpace(directory)
    disk.release_ballast()
    needed = max(START_BYTES, disk.flush_reserve_bytes)
    space = f"{needed >> 20} MiB of free space"

    def shortage() -> str:
        inodes = disk.inodes()
        missing = [space] if disk.free_bytes() < needed else []
        if inodes.reserve and inodes.free < START_INODES:
            missing.append(f"{START_INODES} free inodes")
        return " and ".join(missing)

    waiting = "disk full: waiting for {} before restarting".format
    _log.warning("%s", waiting(shortage() or space))
    # Always wait once. With an exceeded user quota the disk appears to have space, and the node
    # would restart in a tight loop.
    time.sleep(_DISK_POLL_SECONDS)
    while missing := shortage():
        # Being ready unblocks dependent units.
        manager.notify("READY=1", "WATCHDOG=1", f"STATUS={waiting(missing)}")
        time.sleep(_DISK_POLL_SECONDS)
    _log.info("disk space is available; restarting")
    _restart(manager, arguments)


def _accept_stop_signals() -> None:
    for number in supervisor.STOP_SIGNALS:
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})


def _restart(manager: ServiceManager, arguments: list[str]) -> NoReturn:
    """Execute the program again, with the same process ID."""
    _wait_until_unpacked(manager, arguments)
    os.environ.update(manager.variables)
    line_writer.drain_stderr()
    command = interpreter.command(arguments)
    os.execv(command[0], command)  # noqa: S606 - our own command line


def _wait_until_unpacked(manager: ServiceManager, arguments: list[str]) -> None:
    """Wait until anchor.pyz can start. Its cache may have been deleted to free space."""
    has_logged = False
    while error := interpreter.unpacking_error(arguments):
        if not has_logged:
            _log.warning("cannot restart yet: %s", error)
            has_logged = True
        manager.notify("READY=1", "WATCHDOG=1", "STATUS=waiting until anchor.pyz can start")
        time.sleep(_DISK_POLL_SECONDS)


def _node_starter(
    plan: RunNode, fatal: Fatal, credentials: Credentials | None, manager: ServiceManager
) -> Callable[[], ApiStore]:
    """Return the function that starts the node in the forked and monkey-patched worker."""
    settings = plan.settings
    launch = describe_launch(plan, sys.argv[0], os.environ)
    _read_admin_hash(settings)  # report an invalid file before forking

    def start_node() -> ApiStore:
        from anchor.diagnostics.topics import register_topics
        from anchor.event_loop import internal_errors, permanent
        from anchor.node import open_node
        from anchor.storage import DiskFullError, StorageError
        from anchor.transport.errors import TransportError

        permanent.on_failure(lambda error: fatal(str(error) or type(error).__name__, 1))
        prepare = partial(register_topics, settings, credentials, launch)
        try:
            node = open_node(settings, fatal, VERSION, credentials, prepare)
            _update_tls_marker(settings)
        except DiskFullError as error:
            fatal(str(error), DISK_FULL_EXIT_CODE)
            raise
        except StorageError, TransportError:
            raise  # Their message tells the operator what to correct.
        except Exception:
            logging.getLogger("anchor.node").exception("the node did not start")
            raise
        permanent.on_failure(node.loop.stop_on_error)
        internal_errors.error_log.on_error = node.loop.stop_if_corrupt
        if manager.is_enabled:
            _report_to_systemd(node, manager)
        return _with_authorization(node.store, settings, credentials)

    return start_node


def _update_tls_marker(settings: Settings) -> None:
    """Record whether the data requires TLS. A start that fails earlier must not change that."""
    from anchor.storage.errors import translate_os

    is_strict = settings.credentials is not None and not settings.is_permissive
    try:
        set_requires_tls(settings.directory, is_required=is_strict)
    except OSError as error:
        raise translate_os(error, settings.directory) from None


def _report_to_systemd(node: Node, manager: ServiceManager) -> None:
    """Report the node's status to systemd in the background."""
    from anchor.event_loop import permanent
    from anchor.node import sd_notify

    permanent.spawn(partial(sd_notify.notify_until_stopped, node, manager))


def _with_authorization(
    node_store: Store, settings: Settings, credentials: Credentials | None
) -> ApiStore:
    """Wrap the store in authorization, and start the background tasks that it needs."""
    from anchor.api.auth.access_reconciler import AccessReconciler
    from anchor.api.auth.token_expiry import TokenExpiry
    from anchor.api.store import with_authorization
    from anchor.event_loop import permanent
    from anchor.event_loop.internal_errors import keep_observing
    from anchor.security.access_policy import Policy

    policy, monitor = Policy(settings.is_permissive, is_secure=credentials is not None), None
    if credentials is not None:
        from anchor.api.auth.certificate_monitor import CertificateMonitor

        monitor = CertificateMonitor(credentials, node_store.admin.events)
        permanent.spawn(partial(keep_observing, "the certificate monitor", monitor.run))
    audited = [b"" if prefix == "*" else os.fsencode(prefix) for prefix in settings.audit_reads]
    store = with_authorization(
        node_store, policy, settings.request_timeout_ms / 1000, monitor, audited
    )
    reconciler = AccessReconciler(node_store, store.user_admin, lambda: _read_admin_hash(settings))
    store.authorizer.access.on_unknown_token = reconciler.register_if_admin
    permanent.spawn(reconciler.run)
    expiry = TokenExpiry(store.authorizer.access, node_store.state.access_change_callbacks)
    permanent.spawn(expiry.run)
    store.authorizer.access.on_unknown_key = store.issuer_keys.on_unknown_key
    permanent.spawn(store.issuer_keys.run)
    return store


def _read_admin_hash(settings: Settings) -> bytes:
    """Return the hash of the administrator token from the ``--secure`` directory, or b""."""
    if settings.credentials is None:
        return b""
    from anchor.security.admin_hash import read_admin_hash

    try:
        return read_admin_hash(settings.credentials.admin_hash)
    except ValueError as error:
        raise StartError(str(error)) from None
