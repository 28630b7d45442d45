"""Clients that read and write through the Service, and a linearizability check of the results.

Like a program in another pod, a client knows only the Service's address and reconnects after a
failure.
"""

from __future__ import annotations

import itertools
import json
import random
import secrets
import threading
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Self

from tests.soak.workloads.keys import Keys
from tests.soak.workloads.requests import Request
from tests.support.cluster.http_connection import Certainty, HttpConnection
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.checker import check
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from tests.support.cluster.processes import NodeProcess

PAUSE_SECONDS = 0.2
TIMEOUT_SECONDS = 3.0  # after this, the client continues on a new connection
OWN_KEYS_SHARE = 0.5  # share of writes to write-once keys, which must all exist at the end
READS_SHARE = 0.3


class Client(threading.Thread):
    """A client with one request in flight at a time."""

    def __init__(self, name: str, service: NodeProcess, keys: Keys) -> None:
        super().__init__(name=name, daemon=True)
        self.history: list[Operation] = []
        self.errors: list[str] = []
        # failed requests, with timestamps in the format of the node logs
        self.notes: list[str] = []
        self.writes = 0  # acknowledged ones
        self.ended = threading.Event()
        self._service = service
        self._keys = keys
        self._random = random.Random(name)
        self._connection = HttpConnection(service, TIMEOUT_SECONDS)
        self._incarnation = 0  # the checker sees a new client after each unknown outcome

    def run(self) -> None:
        """Send requests until ``ended`` is set."""
        for number in itertools.count():
            if self.ended.wait(PAUSE_SECONDS):
                break
            if self._random.random() < READS_SHARE:
                self._send(Request(Kind.GET, self._keys.shared(self._random)))
                continue
            is_own = self._random.random() < OWN_KEYS_SHARE
            key = self._keys.unique() if is_own else self._keys.shared(self._random)
            self._send(Request(Kind.PUT, key, f"{self.name}-{number}"))
        self._connection.close()

    def _send(self, request: Request) -> None:
        if not self._connection.is_open:
            self._connection = HttpConnection(self._service, TIMEOUT_SECONDS)
        began = time.monotonic()
        token = {"Authorization": f"Bearer {self._service.token}"} if self._service.token else {}
        reply = self._connection.send(request, token)
        (operation,) = request.operations()
        operation = operation._replace(client=f"{self.name}.{self._incarnation}", began=began)
        if reply.certainty is not Certainty.DECIDED:
            self._note(f"{request.kind.value}: {reply.code or 'no response'}", began)
            self._connection.close()
            if reply.certainty is Certainty.IN_DOUBT and request.kind is Kind.PUT:
                self.history.append(operation)
                self._incarnation += 1
            return
        operations = request.completed_operations(reply)
        if operations is None:
            self.errors.append(f"{request}: {reply}")
            return
        ended = time.monotonic()
        self.history += [
            each._replace(client=operation.client, began=began, ended=ended) for each in operations
        ]
        if request.kind is Kind.PUT:
            self.writes += 1

    def _note(self, what: str, began: float) -> None:
        now = datetime.now(UTC).isoformat(timespec="milliseconds")
        self.notes.append(f"{now} {self.name} {what} after {time.monotonic() - began:.2f} s")


class Clients:
    """A context manager that runs several clients and stops them on exit."""

    def __init__(self, service: NodeProcess, count: int = 3) -> None:
        self._service = service
        keys = Keys(f"clients-{secrets.token_hex(2)}")  # earlier clients have left theirs
        self._all = [Client(f"client{number}", service, keys) for number in range(count)]

    def __enter__(self) -> Self:
        for client in self._all:
            client.start()
        return self

    def __exit__(self, *_: object) -> None:
        for client in self._all:
            client.ended.set()
        for client in self._all:
            client.join()
        notes = sorted(note for client in self._all for note in client.notes)
        self._service.directory.with_name("clients.log").write_text("\n".join(notes))

    def wait_for_progress(self, writes: int = 5) -> None:
        """Wait until every client has had ``writes`` more writes acknowledged."""
        wanted = [(client, client.writes + writes) for client in self._all]
        eventually(
            "all clients write",
            lambda: all(client.writes >= count for client, count in wanted),
        )

    def violations(self) -> list[str]:
        """Return unexpected responses and linearizability violations.

        Call after the clients stop.
        """
        history = [operation for client in self._all for operation in client.history]
        history += self._read_all(sorted({operation.key for operation in history}))
        errors = [error for client in self._all for error in client.errors]
        return errors + [str(violation) for violation in check(history)]

    def _read_all(self, keys: list[str]) -> list[Operation]:
        """Read all keys in one request, as an additional client."""
        began = time.monotonic()
        status, _, body = self._service.request(
            "GET", "/kv", headers={"Accept": "application/x-ndjson"}, timeout=60
        )
        assert status == 200, body
        found = {entry["key"]: entry["value"] for entry in map(json.loads, body.splitlines())}
        return [
            Operation("last", Kind.GET, key, began, time.monotonic(), Outcome.DONE, found.get(key))
            for key in keys
        ]
