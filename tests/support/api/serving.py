"""A real server on a single node, and helpers that run it and talk to it.

``python -m tests.support.api.serving '{"idle_timeout": 1}' DIRECTORY`` prints its port and serves.
Special keys make requests slow or fail: see ``served_store.py``.

``TEST_USERS`` lists users. Each one's token is its name, and it may read and write the keys with
that prefix. ``TEST_ADMIN`` is an administrator. ``TEST_SERVER_PYTHON`` is the server's interpreter,
if that of the tests can only run the client.
"""

from __future__ import annotations

import contextlib
import errno
import json
import logging
import os
import resource
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from anchor.system import gc_tuning
from tests.support.api.directories import node_directory
from tests.support.cluster import forking
from tests.support.cluster.processes import children_of
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.api.store import ApiStore

ROOT = Path(__file__).parents[3]
SLEEPS = "the store sleeps"
START_SECONDS = 60.0  # generous: the machine may be busy with other tests
_HEADERS_END = b"\r\n\r\n"


class Response(NamedTuple):
    """A response, with header names in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes
    head: bytes

    @property
    def problem(self) -> dict[str, object]:
        """The body, parsed as JSON."""
        parsed: dict[str, object] = json.loads(self.body)
        return parsed


class Client:
    """A raw connection that sends exactly the bytes it is given."""

    def __init__(self, host: str, port: int, timeout_seconds: float = 10.0) -> None:
        self.sock = socket.create_connection((host, port), timeout=timeout_seconds)
        self._buffer = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.sock.close()

    def send(self, payload: bytes) -> None:
        """Send these bytes."""
        self.sock.sendall(payload)

    def exchange(self, payload: bytes, *, head: bool = False) -> Response:
        """Send these bytes and read one response."""
        self.send(payload)
        return self.read(head=head)

    def read(self, *, head: bool = False) -> Response:
        """Read one response. With ``head``, it has no body whatever its Content-Length."""
        while _HEADERS_END not in self._buffer:
            self._fill_buffer()
        raw, _, self._buffer = self._buffer.partition(_HEADERS_END)
        status_line, *lines = raw.decode("latin-1").split("\r\n")
        headers = {
            name.lower(): value for name, _, value in (line.partition(": ") for line in lines)
        }
        status = int(status_line.split()[1])
        if status == 100:
            return Response(status, headers, b"", raw)
        length = 0 if head or status == 304 else int(headers["content-length"])
        while len(self._buffer) < length:
            self._fill_buffer()
        body, self._buffer = self._buffer[:length], self._buffer[length:]
        return Response(status, headers, body, raw)

    def at_end(self) -> bool:
        """Wait for more data; return whether the server closed the connection instead."""
        return not self._buffer and not self.sock.recv(1)

    def receive(self) -> bytes:
        """Wait for more data; return b"" at the end of the stream."""
        return self.sock.recv(1 << 16)

    def _fill_buffer(self) -> None:
        received = self.receive()
        if not received:
            raise EOFError(f"the server closed after {self._buffer!r}")
        self._buffer += received


class Server:
    """A server in a process of its own."""

    program = "tests.support.api.serving"
    may_fork = True

    def __init__(self, environ: Mapping[str, str] | None = None, **limits: float) -> None:
        self._directory = node_directory()
        python = os.environ.get("TEST_SERVER_PYTHON", sys.executable)
        command = [python, "-m", self.program, json.dumps(limits), self._directory.name]
        self.process = (forking.Popen if self.may_fork else subprocess.Popen)(
            command,
            cwd=ROOT,
            env=os.environ | {"PYTHONPATH": str(ROOT)} | dict(environ or {}),
            start_new_session=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        assert self.process.stderr is not None
        self.log: list[str] = []
        self._reader = threading.Thread(target=self._read_log, args=(self.process.stderr,))
        self._reader.start()
        self.port = int(self.process.stdout.readline() or 0)
        self.host = (environ or {}).get("TEST_HOST", "127.0.0.1")

    def _read_log(self, lines: Iterator[str]) -> None:
        self.log.extend(line.rstrip() for line in lines)

    def client(self, timeout_seconds: float = 10.0) -> Client:
        """Connect."""
        return Client(self.host, self.port, timeout_seconds)

    def exchange(self, payload: bytes) -> Response:
        """Send a request on a new connection."""
        with self.client() as client:
            return client.exchange(payload)

    @property
    def worker_pid(self) -> int:
        """The process id of the worker."""
        return children_of(self.process.pid)[0]

    def wait_for_log(self, line: str) -> bool:
        """Wait until the server logs this line at INFO level."""
        return eventually(f"{line!r} is logged", lambda: f"INFO {line}" in self.log, START_SECONDS)

    def stop(self, with_signal: signal.Signals = signal.SIGTERM) -> int:
        """Stop it and return its status."""
        if self.process.poll() is None:
            self.process.send_signal(with_signal)
        return self.wait()

    def wait(self) -> int:
        """Wait for the server to exit and return its status."""
        try:
            return self.process.wait(timeout=60)
        finally:
            self.process.kill()
            self.process.wait()
            self._reader.join()
            self._directory.cleanup()
            for pipe in (self.process.stdout, self.process.stderr):
                if pipe is not None:
                    pipe.close()


class UnforkedServer(Server):
    """A server in a new interpreter, which imports only what it needs."""

    may_fork = False


@contextlib.contextmanager
def serving(
    environ: Mapping[str, str] | None = None, kind: type[Server] = Server, **limits: float
) -> Iterator[Server]:
    """Run a server as long as the block lasts."""
    server = kind(environ, **limits)
    try:
        with server.client(START_SECONDS) as client:
            client.exchange(b"GET /livez HTTP/1.1\r\nHost: h\r\n\r\n")  # waits until it has started
        yield server
    finally:
        server.stop()
        print(*server.log, sep="\n")


def shut_down_writing(sock: socket.socket) -> None:
    """Close the sending half, unless the peer has already disconnected."""
    try:
        sock.shutdown(socket.SHUT_WR)
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise


def _start_node() -> ApiStore:
    from tests.support.api.served_store import ServedStore  # noqa: PLC0415 - in the worker, after the fork
    from tests.support.api.users import with_test_users  # noqa: PLC0415

    if "TEST_ONE_SLOT" in os.environ:
        from anchor.admission import limit, policy  # noqa: PLC0415

        limit.MIN_RUNNING = limit.INITIAL_RUNNING = limit.MAX_RUNNING = 1
        policy.RESERVED_RUNNING, policy.OVERDUE_SECONDS, policy.MAX_WAIT_SECONDS = 0, 1000, 0.3
    start_error = os.environ.get("TEST_START_ERROR")
    if start_error:
        raise RuntimeError(start_error)
    return with_test_users(ServedStore(Path(sys.argv[2])))


def log_failure(message: str, code: int) -> int:
    """Log as a node's supervisor does."""
    if message:
        sys.stderr.write(f"CRITICAL {message}\n")
    return code


def main() -> int:
    """Serve."""
    from anchor.api.limits import Limits  # noqa: PLC0415
    from anchor.api.server.application import ClientSecurity, serve  # noqa: PLC0415
    from tests.support.api import serving as by_name  # noqa: PLC0415, PLW0406 - ``__main__`` cannot be unpickled

    gc_tuning.raise_threshold()
    gc_tuning.disable()  # as in a node, until it has started
    logging.basicConfig(format="%(levelname)s %(message)s", level="INFO")
    if open_files := os.environ.get("TEST_OPEN_FILES"):
        resource.setrlimit(resource.RLIMIT_NOFILE, (int(open_files), int(open_files)))
    host = os.environ.get("TEST_HOST", "127.0.0.1")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.create_server((host, 0), family=family)
    print(listener.getsockname()[1], flush=True)
    tls_acceptor = None
    if directory := os.environ.get("TEST_SECURE"):
        from anchor.api.net.tls_accept import TlsAcceptor  # noqa: PLC0415
        from anchor.security.credentials import Credentials  # noqa: PLC0415
        from tests.support.security.pki import files_in  # noqa: PLC0415

        credentials = Credentials(files_in(Path(directory)), "node1")
        is_permissive = "TEST_PERMISSIVE" in os.environ
        tls_acceptor = TlsAcceptor(credentials, "a.example:1", is_permissive=is_permissive)
    limits = Limits(**json.loads(sys.argv[1]))
    return serve(
        limits, _start_node, listener, by_name.log_failure, security=ClientSecurity(tls_acceptor)
    )


if __name__ == "__main__":
    sys.exit(main())
