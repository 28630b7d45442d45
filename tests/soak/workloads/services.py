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

from tests.support.cluster.http_connection import Certainty, HttpConnection

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Sequence

    from tests.support.cluster.processes import NodeProcess

SERVICES = 3
TTLS_SECONDS = (1, 2, 4)
RENEW_FRACTION = 0.4  # renewal interval, as a fraction of the TTL
LIFETIME_TTLS = (0.0, 3.0)  # how long a key is renewed, in TTLs
PAUSE_SECONDS = 0.05
TIMEOUT_SECONDS = 2.5  # a node's request timeout is 2 s
MAX_EXPIRY_DELAY_SECONDS = 60.0  # usually a second or two, unless a busy machine causes an election
POLL_LIMIT_SECONDS = (
    MAX_EXPIRY_DELAY_SECONDS + 2 * TTLS_SECONDS[-1]
)  # a service stops polling after this long


class Registration(NamedTuple):
    """The observations of one key, on the service's clock."""

    key: str
    ttl_seconds: float
    renewed_at: float = -math.inf  # start of the last acknowledged write
    written_at: float = 0.0  # end of the last write, acknowledged or not
    seen_at: float = 0.0  # start of the last read that found the key
    gone_at: float = math.inf  # end of the first read that did not find it


def check_early_expiry(registrations: Iterable[Registration]) -> list[str]:
    """Report keys that expired before their TTL."""
    return [
        f"{registration.key} was gone {registration.gone_at - registration.renewed_at:.3f} s "
        f"after it was written for {registration.ttl_seconds} s"
        for registration in registrations
        if registration.gone_at < registration.renewed_at + registration.ttl_seconds
    ]


def check_late_expiry(registrations: Iterable[Registration], healed_at: float) -> list[str]:
    """Report keys that outlived their TTL for long. The TTL may restart at healing."""
    failures = []
    for registration in registrations:
        due = max(registration.written_at, healed_at) + registration.ttl_seconds
        if registration.seen_at > due + MAX_EXPIRY_DELAY_SECONDS:
            failures.append(
                f"{registration.key} still existed {registration.seen_at - due:.1f} s after its TTL"
            )
    return failures


class Service(threading.Thread):
    """A service that registers one key after another. ``failures`` lists invalid responses."""

    max_pause_seconds = PAUSE_SECONDS

    def __init__(self, name: str, nodes: Sequence[NodeProcess]) -> None:
        super().__init__(daemon=True, name=name)
        self.registrations: list[Registration] = []
        self.failures: list[str] = []
        self._nodes = nodes
        self._rng = random.Random(name)
        self._connection = HttpConnection(self._rng.choice(nodes), TIMEOUT_SECONDS)
        self._gives_up_at = math.inf

    def run(self) -> None:
        """Register keys until stopped."""
        try:
            while self._gives_up_at == math.inf:
                self._register(f"{self.name}/{len(self.registrations)}")
        except Exception as error:  # noqa: BLE001 - a crashed service must fail the run
            self.failures.append(f"{self.name}: {error!r}")
        self._connection.close()

    def stop(self) -> None:
        """After healing, register no more keys and wait for the last one to expire."""
        self._gives_up_at = time.monotonic() + POLL_LIMIT_SECONDS

    def _register(self, key: str) -> None:
        """Renew a key for a while, then poll until it expires or the deadline passes."""
        registration = Registration(key, self._rng.choice(TTLS_SECONDS))
        renew_until = time.monotonic() + registration.ttl_seconds * self._rng.uniform(
            *LIFETIME_TTLS
        )
        renew_at = 0.0
        while registration.gone_at == math.inf and time.monotonic() < self._gives_up_at:
            now = time.monotonic()
            if registration.renewed_at < 0 or renew_at <= now < min(renew_until, self._gives_up_at):
                registration = self._write(registration)
                renew_at = now + RENEW_FRACTION * registration.ttl_seconds
            else:
                registration = self._poll(registration)
            expires_at = registration.renewed_at + registration.ttl_seconds
            self._pause(min(renew_at, expires_at) if renew_at < renew_until else expires_at)
        self.registrations.append(registration)

    def _pause(self, due: float) -> None:
        """Wake in time to see an early expiry before a renewal or the TTL's end hides it."""
        spare_seconds = due - time.monotonic() - 2 * PAUSE_SECONDS
        time.sleep(min(max(spare_seconds, PAUSE_SECONDS), self.max_pause_seconds))

    def _write(self, registration: Registration) -> Registration:
        began = time.monotonic()
        path = f"/kv/{registration.key}?ttl={registration.ttl_seconds}s"
        is_done = self._request("PUT", path, (200,)) is not None
        renewed_at = began if is_done else registration.renewed_at
        return registration._replace(renewed_at=renewed_at, written_at=time.monotonic())

    def _poll(self, registration: Registration) -> Registration:
        began = time.monotonic()
        status = self._request("GET", f"/kv/{registration.key}", (200, 404))
        if status == 404:
            return registration._replace(gone_at=time.monotonic())
        return registration._replace(seen_at=began) if status else registration

    def _request(self, method: str, path: str, expected: Container[int]) -> int | None:
        """Send a request and return its status. If undecided, return None and switch nodes."""
        if not self._connection.is_open:
            self._connection = HttpConnection(self._rng.choice(self._nodes), TIMEOUT_SECONDS)
        reply = self._connection.request(
            method, path, self.name.encode() if method == "PUT" else b"", {}
        )
        if reply.certainty is not Certainty.DECIDED:
            self._connection.close()
            return None
        if reply.status not in expected:
            response = f"{reply.status} {reply.code} {reply.body[:200]!r}"
            self.failures.append(
                f"{self.name}, {self._connection.node.node_id}: {method} {path}: {response}"
            )
        return reply.status
