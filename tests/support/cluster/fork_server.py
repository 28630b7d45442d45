"""``fork_server.py SOURCES KIND``: imports anchor's modules once, and forks for each request.

Standard input is a socket to :mod:`tests.support.cluster.forking`. A request has a command line, an
environment and three standard streams. The server forks twice and the process in between exits, so
that the requester, a subreaper, becomes the parent. ``SOURCES`` may be those of a release.
"""

from __future__ import annotations

import atexit
import gc
import importlib
import json
import mimetypes
import os
import runpy
import socket
import sys
import tempfile
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any, NoReturn

MAX_REQUEST_BYTES = 1 << 20
DONE = b"done"
NODE, SUBCOMMAND, RELEASE = "node", "subcommand", "release"  # the kinds of servers

# A node imports most of these after gevent's monkey-patching, and this process does so before it.
# test_forking.py checks that anchor's modules are indifferent to that.
MODULES = (
    "anchor.cli.parse",
    "anchor.cli.quick",
    "anchor.cli.run",
    "anchor.cli.serve.run_node",
    "anchor.api.server.application",
    "anchor.api.server.worker",
    "anchor.api.app",
    "anchor.api.auth.access_reconciler",
    "anchor.api.etcd_gateway",
    "anchor.api.net.tls_accept",
    "anchor.diagnostics.topics",
    "anchor.etcd.grpc",
    "anchor.etcd.services.fast_path",
    "anchor.node",
    "encodings.idna",
    "gevent.events",
    "gevent.resolver.thread",
    "gevent.selectors",
    "gevent.signal",
    "gevent.ssl",
    "gevent.subprocess",
    "gevent.threading",
    "gevent.threadpool",
    "gevent.time",
    "gunicorn.workers.ggevent",
)
# Subcommands import these only when they need them.
LATE_MODULES = (
    "anchor.cli.archive.backup_file",
    "anchor.cli.archive.source",
    "anchor.cli.importer.validation",
    "anchor.cli.planned_writes.runs",
)
# Releases have these instead of some of the above.
FORMER_MODULES = (
    "anchor.api.server",
    "anchor.backups",
    "anchor.cli.run_node",
    "anchor.etcd.door",
    "anchor.verbs",
)
COMMAND_PACKAGES = ("anchor/cli/commands", "anchor/cli/verbs")  # the present and the former
# These modules draw the phase of a node's timers when they are imported.
RANDOM_MODULES = (
    "anchor.event_loop.aligned_timers",
    "anchor.system.aligned_timers",  # from here on, its names in older releases
    "anchor.system.beat",
    "anchor.beat",
)


def import_modules(kind: str) -> None:
    if kind == RELEASE:
        for name in (*MODULES, *FORMER_MODULES, *LATE_MODULES):
            with suppress(ModuleNotFoundError):  # each release has only some of them
                importlib.import_module(name)
    else:
        importlib.import_module("anchor.cli.process").clean_environment()
        for name in MODULES if kind == NODE else (*MODULES, *LATE_MODULES):
            importlib.import_module(name)
    if kind != NODE:
        for package in COMMAND_PACKAGES:
            for path in sorted(Path(package).rglob("[a-z]*.py")):
                importlib.import_module(".".join(path.with_suffix("").parts))
    mimetypes.init()  # Falcon reads the system's tables for its first application


def serve(channel: socket.socket) -> tuple[dict[str, Any], list[int]]:
    """Return a request and its streams in each new process. Exit when the channel is closed."""
    while True:
        channel.send(DONE)
        message, streams, _, _ = socket.recv_fds(channel, MAX_REQUEST_BYTES, 3)
        if not message:
            os._exit(0)
        request = json.loads(message)
        if (between := os.fork()) == 0:
            if os.fork():
                os._exit(0)
            if request["is_new_session"]:
                os.setsid()  # before the requester can signal the group
            channel.send(b"%d" % os.getpid())
            return request, streams
        os.waitpid(between, 0)
        for stream in streams:
            os.close(stream)


def run(request: dict[str, Any], streams: list[int]) -> None:
    """Continue as the interpreter would with the command line ``python -m MODULE ARGUMENT…``."""
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.chdir(request["directory"])
    os.umask(request["umask"])
    os.environ.clear()
    os.environ.update(request["environment"])
    tempfile.tempdir = None
    sys.orig_argv, sys.argv = request["command"], request["command"][2:]
    for name in sys.modules.keys() & RANDOM_MODULES:
        importlib.reload(sys.modules[name])
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


def exit_quickly(status: int) -> NoReturn:
    """Exit as the interpreter does, but free no objects, which would copy every shared page."""
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        if not stream.closed:
            stream.flush()
    os._exit(status)


def main() -> None:
    sources, kind = sys.argv[1:]
    sys.path.insert(0, sources)
    gc.disable()
    import_modules(kind)
    gc.freeze()
    gc.enable()
    with socket.socket(fileno=os.dup(0)) as channel:
        request, streams = serve(channel)
    try:
        run(request, streams)
    except SystemExit as error:
        if kind != NODE and isinstance(error.code, int):
            exit_quickly(error.code)
        raise


if __name__ == "__main__":
    main()
