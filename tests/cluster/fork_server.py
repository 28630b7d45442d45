"""A process that imports a node's modules once, and then forks a node for each request.

Standard input is a socket to :mod:`tests.cluster.forking`. A request has a command line, an
environment and three standard streams. The server forks twice and the process in between exits, so
that the requester, a subreaper, becomes the node's parent.
"""

from __future__ import annotations

import gc
import importlib
import json
import mimetypes
import os
import runpy
import socket
import sys

from anchor.cli import process

MAX_REQUEST_BYTES = 1 << 20
DONE = b"done"

# A node imports most of these after gevent's monkey-patching, and this process does so before it.
# test_forking.py checks that anchor's modules are indifferent to that.
MODULES = (
    "anchor.cli.parse",
    "anchor.cli.run",
    "anchor.cli.serve.run_node",
    "anchor.api.server.application",
    "anchor.api.app",
    "anchor.api.auth.access_reconciler",
    "anchor.api.etcd_gateway",
    "anchor.api.net.tls_accept",
    "anchor.etcd.grpc",
    "anchor.etcd.services.fast_path",
    "anchor.node",
    "encodings.idna",
    "gevent.resolver.thread",
    "gevent.selectors",
    "gevent.signal",
    "gevent.ssl",
    "gevent.subprocess",
    "gevent.threading",
    "gevent.threadpool",
    "gevent.time",
)


def import_modules() -> None:
    process.clean_environment()
    for name in MODULES:
        importlib.import_module(name)
    mimetypes.init()  # Falcon reads the system's tables for its first application


def serve(channel: socket.socket) -> tuple[bytes, list[int]]:
    """Return a request and its streams in each new process. Exit when the channel is closed."""
    while True:
        channel.send(DONE)
        request, streams, _, _ = socket.recv_fds(channel, MAX_REQUEST_BYTES, 3)
        if not request:
            os._exit(0)
        if (between := os.fork()) == 0:
            if (node := os.fork()) == 0:
                return request, streams
            channel.send(b"%d" % node)
            os._exit(0)
        os.waitpid(between, 0)
        for stream in streams:
            os.close(stream)


def run(request: bytes, streams: list[int]) -> None:
    """Continue as the interpreter would with the command line ``python -m MODULE ARGUMENT…``."""
    command, environment, directory, is_new_session = json.loads(request)
    os.chdir(directory)
    if is_new_session:
        os.setsid()
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    os.environ.clear()
    os.environ.update(environment)
    sys.orig_argv, sys.argv = command, command[2:]
    importlib.reload(
        sys.modules["anchor.event_loop.aligned_timers"]
    )  # each node has a random phase
    runpy.run_module(command[2], run_name="__main__", alter_sys=True)


def main() -> None:
    gc.disable()
    import_modules()
    gc.freeze()
    gc.enable()
    with socket.socket(fileno=os.dup(0)) as channel:
        request, streams = serve(channel)
    run(request, streams)


if __name__ == "__main__":
    main()
