"""``python -m tests.benchmarks.parts``: what writes cost where they are applied and answered.

Without a cluster: batches are applied to a state on disk, as each member does, checked, as the
leader does with those of others, and requests are answered, as the node does that got them. The
figures are microseconds of CPU a write. All kinds take turns in short rounds, and the cheapest
rounds count, so that it hardly matters what else the machine does. Each round has as many batches
as go to the disk together.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from anchor.api.http.fast_parser import recognise
from anchor.api.http.responses import on_the_wire
from anchor.api.kv.single_key import KeyValues
from anchor.api.limits import Limits
from anchor.fsm import (
    OpenSession,
    Result,
    SessionResult,
    StateMachine,
    Status,
    check_batch,
    clock_suffix,
    encode_batch,
    encode_command,
    revisions_suffix,
)
from anchor.node.startup import ENTRIES_A_WRITE
from anchor.raft import Entry, EntryKind
from anchor.storage import RocksState
from tests.api.fakes import FakeStore
from tests.benchmarks.stores import VALUE

if TYPE_CHECKING:
    from collections.abc import Callable

T = TypeVar("T")

KINDS = ("plain", "ttl", "session", "key")
KEYS = 5000  # so that they are soon all there
SIZES = (1, 20, 60)  # of the batches
SESSIONS = 64


class Asker(FakeStore):
    """A store that keeps the command of each write, and answers it at once."""

    def __init__(self) -> None:
        super().__init__()
        self.command = b""
        self.result: Result | SessionResult = Result(True, 17, 123_456, 3)

    @property
    def revision(self) -> int:
        """One of a state in which changes have them."""
        return 7

    def write(
        self,
        command: bytes,
        key: bytes | None,  # noqa: ARG002
        timeout_seconds: float,  # noqa: ARG002
    ) -> Result | SessionResult:
        """Keep it."""
        self.command = command
        return self.result


class Kind:
    """Writes of one kind: as requests, as commands, and a state that they are applied to."""

    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.machine = StateMachine(RocksState(directory / name, create=True), ENTRIES_A_WRITE)
        self._random = random.Random(7)
        self._asker = Asker()
        self._key_values = KeyValues(self._asker, Limits())
        self._sequence = 0
        opening = encode_batch(0, 0, [encode_command(OpenSession(60_000, 7, 1000))])
        opened = self.apply([opening] * SESSIONS)
        numbers = [result.number for result in opened if isinstance(result, SessionResult)]
        self._sessions = [f"{number:016x}{7:016x}" for number in numbers]

    def requests(self, count: int) -> list[bytes]:
        """The next ones, of a client each in turn."""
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

    def answer(self, requests: list[bytes]) -> list[bytes]:
        """Do all that a node does with the last ones from receiving to sending, but for waiting.

        Gives the commands that it would hand on.
        """
        return [self._answer(request) for request in requests]

    def _answer(self, request: bytes) -> bytes:
        plain = recognise(request, 1 << 20)
        assert plain is not None
        method, target, asked, _, head_bytes, *_ = plain
        answer = self._key_values.handle(method, target, asked, lambda: request[head_bytes:])
        on_the_wire(answer, b"", without_body=False, close=False)
        return self._asker.command

    def apply(self, batches: list[bytes]) -> list[Result | SessionResult]:
        """Apply them, each by itself."""
        results: list[Result | SessionResult] = []
        for batch in batches:
            index = self.machine.applied_index + 1
            suffix = clock_suffix(1000 + index // 100) + revisions_suffix(1)
            entry = Entry(index, 1, EntryKind.COMMAND, batch + suffix)
            (outcome,) = self.machine.apply([entry])
            assert outcome is not None
            results += outcome.results
        return results


class Costs:
    """What each round cost, by part and kind."""

    def __init__(self) -> None:
        self._us: dict[tuple[str, str], list[float]] = {}

    def of(
        self, part: str, kind: Kind, act: Callable[[list[bytes]], T], given: list[bytes], count: int
    ) -> T:
        """Do something with a round of so many writes, and note what it costs."""
        before = time.thread_time()
        outcome = act(given)
        cost_us = 1e6 * (time.thread_time() - before) / count
        self._us.setdefault((part, kind.name), []).append(cost_us)
        return outcome

    def report(self) -> None:
        """Print what the cheapest twentieth of the rounds cost at most."""
        cheap = {what: sorted(costs)[len(costs) // 20] for what, costs in self._us.items()}
        for part in dict.fromkeys(part for part, _ in cheap):
            print(f"{part:9}", *(f"  {kind} {cheap[part, kind]:5.2f} us" for kind in KINDS))


def check(batches: list[bytes]) -> None:
    """Do what the leader does with the batches of others."""
    for batch in batches:
        check_batch(batch)


def measure(kind: Kind, costs: Costs) -> None:
    """One round of everything."""
    for size in SIZES:
        count = size * ENTRIES_A_WRITE
        commands = costs.of("answer", kind, kind.answer, kind.requests(count), count)
        firsts = range(0, len(commands), size)
        batches = [encode_batch(0, 0, commands[first : first + size]) for first in firsts]
        costs.of(f"check {size}", kind, check, batches, count)
        results = costs.of(f"apply {size}", kind, kind.apply, batches, count)
        assert {result.status for result in results} == {Status.DONE}


def main() -> int:
    """Run all kinds in turn."""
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
