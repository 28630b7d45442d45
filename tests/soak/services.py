"""Services that register with a TTL key, renew it for a while, and then let it expire.

A key must not expire early: each write restarts its TTL no earlier than the time at which it was
sent. On a healed cluster, a key must also be gone soon after its TTL.
"""

from __future__ import annotations

import math
import random
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

from tests.soak.asking import Fate, Line

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence

    from tests.cluster.processes import NodeProcess

SERVICES = 3
TTLS_SECONDS = (1, 2, 4)
RENEW_SHARE = 0.4  # renewal interval, as a fraction of the TTL
STAYS_SHARE = (0.0, 3.0)  # how long a key is renewed, in TTLs
PAUSE_SECONDS = 0.05
PATIENCE_SECONDS = 2.5  # a node's request timeout is 2 s
LATE_SECONDS = 60.0  # usually a second or two, unless a busy machine causes an election
GONE_SECONDS = LATE_SECONDS + 2 * TTLS_SECONDS[-1]  # a service stops polling after this long


class Stay(NamedTuple):
    """The observations of one key, on the service's clock."""

    key: str
    ttl_seconds: float
    renewed_at: float = -math.inf  # start of the last acknowledged write
    written_at: float = 0.0  # end of the last write, acknowledged or not
    seen_at: float = 0.0  # start of the last read that found the key
    gone_at: float = math.inf  # end of the first read that did not find it


def early(stays: Iterable[Stay]) -> list[str]:
    """Report keys that expired before their TTL."""
    return [
        f"{stay.key} was gone {stay.gone_at - stay.renewed_at:.3f} s after it was written for "
        f"{stay.ttl_seconds} s"
        for stay in stays
        if stay.gone_at < stay.renewed_at + stay.ttl_seconds
    ]


def late(stays: Iterable[Stay], healed_at: float) -> list[str]:
    """Report keys that outlived their TTL for long. The TTL may restart at healing."""
    wrong = []
    for stay in stays:
        due = max(stay.written_at, healed_at) + stay.ttl_seconds
        if stay.seen_at > due + LATE_SECONDS:
            wrong.append(f"{stay.key} still existed {stay.seen_at - due:.1f} s after its TTL")
    return wrong


class Service(threading.Thread):
    """A service that registers one key after another. ``failures`` lists invalid responses."""

    def __init__(self, name: str, nodes: Sequence[NodeProcess]) -> None:
        super().__init__(daemon=True, name=name)
        self.stays: list[Stay] = []
        self.wrong: list[str] = []
        self._nodes = nodes
        self._chance = random.Random(name)
        self._line = Line(self._chance.choice(nodes), PATIENCE_SECONDS)
        self._gives_up_at = math.inf

    def run(self) -> None:
        """Register keys until stopped."""
        try:
            while self._gives_up_at == math.inf:
                self._register(f"{self.name}/{len(self.stays)}")
        except Exception as error:  # noqa: BLE001 - a crashed service must fail the run
            self.wrong.append(f"{self.name}: {error!r}")
        self._line.close()

    def end(self) -> None:
        """After healing, register no more keys and wait for the last one to expire."""
        self._gives_up_at = time.monotonic() + GONE_SECONDS

    def _register(self, key: str) -> None:
        """Renew a key for a while, then poll until it expires or the deadline passes."""
        stay = Stay(key, self._chance.choice(TTLS_SECONDS))
        enough = time.monotonic() + stay.ttl_seconds * self._chance.uniform(*STAYS_SHARE)
        renew_at = 0.0
        while stay.gone_at == math.inf and time.monotonic() < self._gives_up_at:
            now = time.monotonic()
            if stay.renewed_at < 0 or renew_at <= now < min(enough, self._gives_up_at):
                stay = self._write(stay)
                renew_at = now + RENEW_SHARE * stay.ttl_seconds
            else:
                stay = self._look(stay)
            time.sleep(PAUSE_SECONDS)
        self.stays.append(stay)

    def _write(self, stay: Stay) -> Stay:
        began = time.monotonic()
        path = f"/kv/{stay.key}?ttl={stay.ttl_seconds}s"
        is_done = self._ask("PUT", path, (200,)) is not None
        renewed_at = began if is_done else stay.renewed_at
        return stay._replace(renewed_at=renewed_at, written_at=time.monotonic())

    def _look(self, stay: Stay) -> Stay:
        began = time.monotonic()
        status = self._ask("GET", f"/kv/{stay.key}", (200, 404))
        if status == 404:
            return stay._replace(gone_at=time.monotonic())
        return stay._replace(seen_at=began) if status else stay

    def _ask(self, method: str, path: str, expected: Container[int]) -> int | None:
        """Send a request and return its status. If undecided, return None and switch nodes."""
        if not self._line.is_open:
            self._line = Line(self._chance.choice(self._nodes), PATIENCE_SECONDS)
        reply = self._line.ask(method, path, self.name.encode() if method == "PUT" else b"", {})
        if reply.fate is not Fate.DECIDED:
            self._line.close()
            return None
        if reply.status not in expected:
            said = f"{reply.status} {reply.code} {reply.body[:200]!r}"
            self.wrong.append(f"{self.name}, {self._line.node.node_id}: {method} {path}: {said}")
        return reply.status
