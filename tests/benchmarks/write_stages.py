"""``python -m tests.benchmarks.write_stages``: CPU time per write in each processing stage.

No cluster runs. The stages are handling the request (on the node that receives it), validating a
forwarded batch (on the leader), and applying it to a state on disk (on every member). Results are
in CPU microseconds per write. The kinds of write alternate in short rounds and only the fastest
rounds count, so other load hardly matters. A round has as many batches as one disk write.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from anchor.api.http.fast_parser import parse_head
from anchor.api.http.responses import serialize_response
from anchor.api.kv.single_key import SingleKeyHandler
from anchor.api.limits import Limits
from anchor.fsm import (
    OpenSession,
    Result,
    SessionResult,
    StateMachine,
    Status,
    check_batch,
    clock_suffix,
    encode_author,
    encode_batch,
    encode_command,
    revisions_suffix,
    wall_suffix,
)
from anchor.node.requests.request import OnDone, Request, Write
from anchor.node.startup import ENTRIES_PER_STATE_WRITE
from anchor.raft import Entry, EntryKind
from anchor.storage import RocksState
from tests.api.fakes import FakeStore
from tests.benchmarks.harness.stores import VALUE

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

KINDS = ("plain", "ttl", "session", "key")
KEYS = 5000  # few enough that all soon exist
SIZES = (1, 20, 60)  # commands per batch
SESSIONS = 64
AUTHOR = encode_author("10.0.0.1")


class RecordingStore(FakeStore):
    """A store that records each write's command and responds immediately."""

    def __init__(self) -> None:
        super().__init__()
        self.command = b""
        self.result: Result | SessionResult = Result(True, 17, 123_456, 3)

    @property
    def revision(self) -> int:
        """A revision of a state that has revisions enabled."""
        return 7

    def submit(self, request: Request, on_done: OnDone) -> None:
        """Record the command."""
        assert isinstance(request, Write)
        self.command = request.command
        on_done(self.result)


class Kind:
    """One kind of write: its requests, its commands, and the state that they are applied to."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.machine = StateMachine(
            RocksState(directory / name, create=True), ENTRIES_PER_STATE_WRITE
        )
        self._random = random.Random(7)
        self._store = RecordingStore()
        self._key_values = SingleKeyHandler(self._store, Limits())
        self._sequence = 0
        opening = encode_batch(0, 0, [encode_command(OpenSession(60_000, 7, 1000))])
        opened = self.apply([opening] * SESSIONS)
        numbers = [result.number for result in opened if isinstance(result, SessionResult)]
        self._sessions = [f"{number:016x}{7:016x}" for number in numbers]

    def requests(self, count: int) -> list[bytes]:
        """Return the next requests, cycling through the clients."""
        requests = []
        query = "?ttl=15s" if self.name == "ttl" else ""
        for number in range(self._sequence, self._sequence + count):
            sequence, client = divmod(number, SESSIONS)
            fields = {
                "plain": "",
                "ttl": "",
                "session": f"X-Session: {self._sessions[client]}\r\nX-Sequence: {sequence + 1}\r\n"
                f"X-Acked: {sequence}\r\n",
                "key": f"Idempotency-Key: 7-{client}-{sequence}\r\n",
            }
            requests.append(
                f"PUT /kv/key{self._random.randrange(KEYS)}{query} HTTP/1.1\r\n"
                "Host: 127.0.0.1:8001\r\n"
                f"Content-Length: {len(VALUE)}\r\n{fields[self.name]}\r\n{VALUE}".encode()
            )
        self._sequence += count
        return requests

    def handle(self, requests: list[bytes]) -> list[bytes]:
        """Parse the requests and encode their responses, without waiting for Raft.

        Returns the commands that the node would propose.
        """
        return [self._handle(request) for request in requests]

    def _handle(self, request: bytes) -> bytes:
        plain = parse_head(request, 1 << 20)
        assert plain is not None
        method, target, headers, _, head_bytes, *_ = plain
        response = self._key_values.handle(method, target, headers, lambda: request[head_bytes:])
        serialize_response(response, b"", without_body=False, close=False)
        return self._store.command

    def apply(self, batches: list[bytes]) -> list[Result | SessionResult]:
        """Apply the batches one at a time."""
        results: list[Result | SessionResult] = []
        for batch in batches:
            index = self.machine.applied_index + 1
            suffix = clock_suffix(1000 + index // 100) + revisions_suffix(1)
            suffix += wall_suffix(1.8e9 + index / 100_000)
            entry = Entry(index, 1, EntryKind.COMMAND, batch + suffix)
            (outcome,) = self.machine.apply([entry])
            assert outcome is not None
            results += outcome.results
        return results


class Costs:
    """The cost of each round, by stage and kind."""

    def __init__(self) -> None:
        self._us: dict[tuple[str, str], list[float]] = {}

    def of(
        self,
        stage: str,
        kind: Kind,
        run: Callable[[list[bytes]], T],
        inputs: list[bytes],
        count: int,
    ) -> T:
        """Run a stage on a round of ``count`` writes, and record its cost."""
        before = time.thread_time()
        outcome = run(inputs)
        cost_us = 1e6 * (time.thread_time() - before) / count
        self._us.setdefault((stage, kind.name), []).append(cost_us)
        return outcome

    def report(self) -> None:
        """Print the 5th percentile of the rounds' costs."""
        cheap = {what: sorted(costs)[len(costs) // 20] for what, costs in self._us.items()}
        for stage in dict.fromkeys(stage for stage, _ in cheap):
            print(f"{stage:9}", *(f"  {kind} {cheap[stage, kind]:5.2f} us" for kind in KINDS))


def check(batches: list[bytes]) -> None:
    """Validate batches as the leader does with forwarded ones."""
    for batch in batches:
        check_batch(batch)


def measure(kind: Kind, costs: Costs) -> None:
    """Run one round of every stage and batch size."""
    for size in SIZES:
        count = size * ENTRIES_PER_STATE_WRITE
        commands = costs.of("handle", kind, kind.handle, kind.requests(count), count)
        firsts = range(0, len(commands), size)
        batches = [encode_batch(0, 0, commands[first : first + size], AUTHOR) for first in firsts]
        costs.of(f"check {size}", kind, check, batches, count)
        results = costs.of(f"apply {size}", kind, kind.apply, batches, count)
        assert {result.status for result in results} == {Status.DONE}


def main() -> int:
    """Run all kinds alternately."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=100)
    arguments = parser.parse_args()
    costs = Costs()
    with tempfile.TemporaryDirectory() as name:
        kinds = [Kind(kind, Path(name)) for kind in KINDS]
        for _ in range(arguments.rounds):
            for kind in kinds:
                measure(kind, costs)
    costs.report()
    return 0


if __name__ == "__main__":
    sys.exit(main())
