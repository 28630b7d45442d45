"""Makes calls through the driver of any gRPC library."""

from __future__ import annotations

import itertools
import subprocess
import threading
from base64 import b64decode, b64encode
from concurrent.futures import Future
from typing import TYPE_CHECKING, NamedTuple

from build_zipapp import ROOT
from tests.compatibility.matrix.programs import COMMANDS
from tests.support.cluster.processes import RESPONSE_SECONDS

if TYPE_CHECKING:
    from google.protobuf.message import Message


class Call(NamedTuple):
    """A unary call that has not been started."""

    path: str
    request: Message


class Result(NamedTuple):
    """The end of a call, with its status code."""

    code: int
    content: bytes  # the response, or the error's text


class Client:
    """A driver's process, with one connection at a time."""

    def __init__(self, library: str) -> None:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(COMMANDS[library](), stdin=pipe, stdout=pipe, cwd=ROOT)
        self._numbers = itertools.count()
        self._running: dict[bytes, Future[Result]] = {}
        self._reader = threading.Thread(target=self._read_results)
        self._reader.start()

    def close(self) -> None:
        with self._process:
            self._process.kill()
            self._reader.join()

    def connect(self, address: str) -> None:
        """Replace the connection with a new one."""
        self._send(b"connect", address.encode())

    def start(self, *calls: Call) -> list[Future[Result]]:
        """Start these calls at once."""
        futures = {b"%d" % next(self._numbers): Future() for _ in calls}
        self._running.update(futures)
        arguments = (
            b",".join([number, path.encode(), b64encode(request.SerializeToString())])
            for number, (path, request) in zip(futures, calls, strict=True)
        )
        self._send(b"start", *arguments)
        return list(futures.values())

    def run(self, *calls: Call) -> list[Result]:
        """Start these calls at once, and wait for them."""
        return results(self.start(*calls))

    def cancel_all(self) -> None:
        self._send(b"cancel", *self._running.copy())

    def _send(self, *words: bytes) -> None:
        self._process.stdin.write(b" ".join(words) + b"\n")
        self._process.stdin.flush()

    def _read_results(self) -> None:
        for line in self._process.stdout:
            number, code, content = line.split(b" ")
            self._running.pop(number).set_result(Result(int(code), b64decode(content)))


def results(futures: list[Future[Result]]) -> list[Result]:
    """Wait for started calls. Raises TimeoutError if one hangs."""
    return [future.result(RESPONSE_SECONDS) for future in futures]
