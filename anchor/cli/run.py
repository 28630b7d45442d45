"""The composition root: executes a plan by running a node, a cluster or a subcommand.

Heavy modules are imported where they are used. Subcommands must not pay for a node's imports, and
RocksDB must not be loaded before Gunicorn forks its worker.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from typing import TYPE_CHECKING, NoReturn

from anchor.cli import manual, preflight
from anchor.cli.config import address_checks
from anchor.cli.config.default_workers import worker_count
from anchor.cli.errors import print_error
from anchor.cli.parse import (
    OfflinePlan,
    Plan,
    RunCluster,
    RunDashboard,
    RunInstall,
    RunNode,
    RunRecover,
    RunSecure,
    RunSnapshot,
    RunSubcommand,
    RunUninstall,
    Show,
    UsageErrors,
)
from anchor.cli.preflight import StartError
from anchor.cli.process import sanitize
from anchor.settings import DISK_FULL_EXIT_CODE, VERSION, split_address
from anchor.system.sd_notify import ServiceManager

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.http.origin_policy import OriginPolicy
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import Store
    from anchor.node import Node
    from anchor.node.node import Fatal
    from anchor.security.credentials import Credentials
    from anchor.settings import Settings

OK, ERROR, USAGE, INTERRUPTED = 0, 1, 2, 130

_DISK_POLL_SECONDS = 2.0  # interval between checks for free disk space


def execute(plan: Plan) -> int:
    """Execute the plan and return the exit code. A ``StartError`` prints without a traceback."""
    try:
        if signal.getsignal(signal.SIGINT) == signal.SIG_DFL:  # set by ``sanitize`` during start-up
            signal.signal(signal.SIGINT, signal.default_int_handler)
        return _execute(plan)
    except StartError as error:
        for line in error.lines:
            print_error(line)
        return ERROR
    except BrokenPipeError:
        return ERROR
    except KeyboardInterrupt:
        return INTERRUPTED
    finally:
        _flush_output()


def _flush_output() -> None:
    """Flush the standard streams, and redirect a broken one so that Python does not warn on exit.

    The flush fails if a pipe was closed or the terminal hung up.
    """
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            with contextlib.suppress(OSError):
                os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def _execute(plan: Plan) -> int:
    if isinstance(plan, Show):
        _show(plan)
        return OK
    for warning in plan.warnings:
        print_error(f"warning: {warning}")
    if isinstance(plan, UsageErrors):
        for line in plan.lines:
            print_error(line)
        if plan.hint:
            print(plan.hint, file=sys.stderr)
        return USAGE
    client_plan = plan.source if isinstance(plan, RunSnapshot) else plan
    if isinstance(client_plan, RunSubcommand | RunDashboard):
        os.environ.update(client_plan.variables)
    if isinstance(plan, RunSubcommand | OfflinePlan):
        return _run_subcommand(plan)
    if isinstance(plan, RunCluster):
        from anchor.cli import local_cluster  # noqa: PLC0415 - only for --cluster

        return local_cluster.run(plan)
    if isinstance(plan, RunDashboard):
        from anchor.cli.commands import dashboard  # noqa: PLC0415 - imports asciimatics

        return dashboard.run(plan)
    return run_node(plan)


def _show(plan: Show) -> None:
    text = _encodable(plan.text)
    if plan.is_page and sys.stdout.isatty():
        manual.show_in_pager(text)
    else:
        print(text, flush=True)


def _run_subcommand(plan: RunSubcommand | OfflinePlan) -> int:
    if isinstance(plan, RunRecover):
        from anchor.cli.commands import recover  # noqa: PLC0415 - imports RocksDB

        return recover.run(plan)
    if isinstance(plan, RunSecure):
        from anchor.cli.commands import secure  # noqa: PLC0415 - imports cryptography

        return secure.run(plan)
    if isinstance(plan, RunSnapshot):
        from anchor.cli.commands import snapshot  # noqa: PLC0415 - imports RocksDB

        return snapshot.run(plan)
    if isinstance(plan, RunInstall):
        from anchor.cli.systemd import install  # noqa: PLC0415 - rarely needed

        return install.run(plan)
    if isinstance(plan, RunUninstall):
        from anchor.cli.systemd import uninstall  # noqa: PLC0415 - rarely needed

        return uninstall.run()
    from anchor.cli.commands import dispatch  # noqa: PLC0415 - only for client subcommands

    return dispatch.run(plan)


def run_node(plan: RunNode) -> int:
    """Run one node until it is stopped, and return the exit code."""
    import logging  # noqa: PLC0415 - a verb does without

    from anchor.cli import logs  # noqa: PLC0415 - the same
    from anchor.system import (
        gc_tuning,  # noqa: PLC0415 - the same
        later,  # noqa: PLC0415 - the same
    )

    gc_tuning.disable()
    settings = plan.settings
    manager = ServiceManager(os.environ)
    logs.configure(settings.node_id, settings.log_level, settings.log_format)
    credentials = _load_credentials(settings)
    preflight.check_clock()
    preflight.check_workers(settings.workers)
    preflight.check_directory(settings.directory)
    retry_seconds = preflight.wait_for_directory_lock(settings.directory)
    preflight.check_port_free(settings.host, settings.port, "--port", retry_seconds)
    listener = preflight.listen(settings.host, settings.http_port, "--http-port", retry_seconds)
    log = logging.getLogger("anchor.cli")
    if listen_warning := address_checks.listen_warning(listener.getsockname()[0], settings):
        log.warning("%s", listen_warning)
    if access_warning := address_checks.open_access_warning(listener.getsockname()[0], settings):
        log.warning("%s", access_warning)
    log.info(
        "starting anchor %s: client URL %s://%s, peer address %s, data directory %s",
        VERSION,
        "http" if credentials is None else "https",
        settings.http_address,
        settings.address,
        settings.directory,
    )
    sanitize.clean_environment()
    later.put_off(*later.OF_A_NODE)
    from anchor.api.frontend.arbiter import arbiter_for  # noqa: PLC0415 - only for a node
    from anchor.api.limits import Limits  # noqa: PLC0415 - the same
    from anchor.api.server import application  # noqa: PLC0415 - heavy, and only for a node

    with contextlib.closing(listener):
        starter = _node_starter(settings, application.fatal, credentials, manager)
        directory = str(settings.directory)
        guards = application.ClientSecurity(
            _tls_acceptor(settings, credentials), _origin_policy(settings, credentials)
        )
        limits, frontend_count = Limits.from_settings(settings), worker_count(settings)
        arbiter = arbiter_for(frontend_count)
        status = application.serve(limits, starter, listener, directory, guards, arbiter)
    if status == DISK_FULL_EXIT_CODE:
        _restart_when_space_is_free(settings, manager)
    return status


def _load_credentials(settings: Settings) -> Credentials | None:
    """Load the node's TLS credentials, if TLS is enabled. Raises StartError."""
    if settings.credentials is None:
        return None
    from anchor.security.credentials import BadCredentials, Credentials  # noqa: PLC0415 - ssl

    try:
        return Credentials(settings.credentials, settings.node_id)
    except BadCredentials as error:
        raise StartError(str(error)) from None


def _tls_acceptor(settings: Settings, credentials: Credentials | None) -> TlsAcceptor | None:
    if credentials is None:
        return None
    from anchor.api.net.tls_accept import TlsAcceptor  # noqa: PLC0415 - only for whoever encrypts

    return TlsAcceptor(credentials, settings.http_address, is_permissive=settings.is_permissive)


def _origin_policy(settings: Settings, credentials: Credentials | None) -> OriginPolicy:
    from anchor.api.http.origin_policy import OriginPolicy  # noqa: PLC0415 - only for a node

    addresses = (settings.address, settings.http_address)
    names = {settings.host, *(split_address(address)[0] for address in addresses)}
    if credentials is None:
        return OriginPolicy(names, settings.allow_origins)
    return OriginPolicy(names, settings.allow_origins, lambda: credentials.current.hosts)


def _restart_when_space_is_free(settings: Settings, manager: ServiceManager) -> NoReturn:
    """Wait for free disk space, then re-execute the program so that RocksDB is reopened.

    It waits only for the space needed to start; with little space a node still serves reads and
    deletes.
    """
    import logging  # noqa: PLC0415 - a verb does without
    import signal  # noqa: PLC0415 - the same
    import time  # noqa: PLC0415 - the same

    from anchor.storage.disk_space import START_BYTES, DiskSpace  # noqa: PLC0415 - the same

    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.SIG_DFL)  # Gunicorn's handlers no longer apply
    disk = DiskSpace(settings.directory)
    disk.release_ballast()
    needed = max(START_BYTES, disk.flush_reserve_bytes)
    log = logging.getLogger("anchor.cli")
    message = f"disk full: waiting for {needed >> 20} MiB of free space before restarting"
    log.warning("%s", message)
    # Always wait once. With an exceeded user quota the disk appears to have space, and the node
    # would restart in a tight loop.
    time.sleep(_DISK_POLL_SECONDS)
    while disk.free_bytes() < needed:
        manager.notify("READY=1", "WATCHDOG=1", f"STATUS={message}")  # unblock dependent units
        time.sleep(_DISK_POLL_SECONDS)
    log.info("disk space is available; restarting")
    manager.restore_environment(os.environ)
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - our own command line


def _node_starter(
    settings: Settings, fatal: Fatal, credentials: Credentials | None, manager: ServiceManager
) -> Callable[[], Store]:
    """Return the function that starts the node in the forked and monkey-patched worker."""
    _read_admin_hash(settings)  # report an invalid file before forking

    def start_node() -> Store:
        from anchor.node import open_node  # noqa: PLC0415 - imports RocksDB
        from anchor.storage import DiskFullError  # noqa: PLC0415 - the same

        try:
            node = open_node(settings, fatal, VERSION, credentials)
        except DiskFullError as error:
            fatal(str(error), DISK_FULL_EXIT_CODE)
            raise
        if manager.is_enabled:
            _report_to_systemd(node, manager)
        return node if credentials is None else _with_authorization(node, settings, credentials)

    return start_node


def _report_to_systemd(node: Node, manager: ServiceManager) -> None:
    """Report the node's status to systemd in the background."""
    import gevent  # noqa: PLC0415 - the worker's

    from anchor.node.monitoring import sd_notify  # noqa: PLC0415 - the same

    gevent.spawn(sd_notify.notify_until_stopped, node, manager)


def _with_authorization(node: Node, settings: Settings, credentials: Credentials) -> Store:
    """Wrap the node in an authorizing store, and start the background tasks that it needs."""
    import gevent  # noqa: PLC0415 - the worker's

    from anchor.api.auth.authorized_store import with_authorization  # noqa: PLC0415 - only where somebody is judged
    from anchor.api.auth.certificate_monitor import CertificateMonitor  # noqa: PLC0415 - only where there is one
    from anchor.api.auth.user_admin import AccessReconciler  # noqa: PLC0415 - the same
    from anchor.security.access_policy import Policy  # noqa: PLC0415 - the same

    policy, certificate = (
        Policy(settings.is_permissive),
        CertificateMonitor(credentials, node.events),
    )
    store = with_authorization(node, policy, settings.request_timeout_ms / 1000, certificate)
    introduction = AccessReconciler(node, store.user_admin, lambda: _read_admin_hash(settings))
    store.authorizer.on_unknown_token = introduction.register_if_admin
    gevent.spawn(certificate.run)
    gevent.spawn(introduction.run)
    return store


def _read_admin_hash(settings: Settings) -> bytes:
    """Return the hash of the administrator token from the ``--secure`` directory, or b""."""
    if settings.credentials is None:
        return b""
    from anchor.security.admin_hash import read_admin_hash  # noqa: PLC0415 - only for whoever encrypts

    try:
        return read_admin_hash(settings.credentials.admin_hash)
    except ValueError as error:
        raise StartError(str(error)) from None


def _encodable(text: str) -> str:
    """Escape characters that standard output cannot encode, such as those in a program name."""
    encoding = sys.stdout.encoding or "utf-8"
    return text.encode(encoding, "backslashreplace").decode(encoding)
