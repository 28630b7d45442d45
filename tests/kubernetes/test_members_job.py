"""The decisions of the chart's membership job, with fake pods and in virtual time."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from tests.kubernetes.rendering import CHART

pytestmark = pytest.mark.system

WITNESS = {"state": "ok", "degraded": False}


@dataclass
class Cluster:
    """Each character names a member: a digit is a pod, and a letter is outside the StatefulSet."""

    voters: str = "012"
    down: str = ""
    omitted: str = ""  # by `recover`
    witness: dict[str, Any] | None = None
    has_leader: bool = True
    strict: str = ""  # these reject plaintext
    changes: dict[int, dict[str, Any]] = field(default_factory=dict)  # of these fields, by second
    now: int = 0

    def upgrade(self, count: int, order: str | None = "highest-first") -> None:
        """Run the job."""
        job, current = self._job(), sum(map(str.isdigit, self.voters + self.omitted))
        job.converge(job.Release("a", "peers", count, current, order))

    def roll_back_to_plaintext(self, count: int, deployed_security: str) -> None:
        """Run the job of a revision with ``secure=false``."""
        job = self._job()
        environ = {"CURRENT_COUNT": str(len(self.voters)), "CURRENT_SECURITY": deployed_security}
        vars(job).update(os=SimpleNamespace(environ=environ), signal=Mock())
        job.main("a", "peers", str(count))

    def _job(self) -> ModuleType:
        """Load the job. An import would leave bytecode in the chart."""
        job = ModuleType("members")
        exec((CHART / "files/members.py").read_text(), vars(job))  # noqa: S102
        vars(job).update(send=self.send, time=self)
        return job

    def monotonic(self) -> int:
        return self.now

    def sleep(self, seconds: int) -> None:
        self.now += seconds
        vars(self).update(self.changes.get(self.now, {}))

    def send(self, host: str, path: str, change: Any, **_: bool) -> tuple[int, bytes]:
        pod = host.partition(".")[0][-1]
        if pod in self.down or pod not in self.voters + self.omitted:
            raise ConnectionRefusedError
        if pod in self.strict:
            return 400, b"this port requires TLS"
        if path == "/readyz":
            return (200 if pod in self.voters and self.has_leader else 503), b""
        if path == "/join":
            return 409, b'{"code": "membership_conflict", "detail": "recovered without it"}'
        if path == "/remove":
            self.voters = self.voters.replace(change["id"][-1], "")
        ids = [f"a-{each}" for each in self.voters]
        document = {  # both /status and /members
            "role": "follower" if pod in self.voters else "removed",
            "term": 1,
            "leader_id": "a-1" if self.has_leader else None,
            "witness": self.witness,
            "peers": [{"id": i, "connected": i[-1] not in self.down} for i in ids],
            "committed": True,
            "voters": ids,
            "voters_outgoing": [],
            "members": [
                {"id": i, "address": f"{i}.peers:7001", "becomes_voter": False} for i in ids
            ],
        }
        return 200, json.dumps(document).encode()


UNSAFE = {
    "pod 0 is down": (Cluster(down="0"), 3),
    "pod 1 is down": (Cluster(down="1"), 3),
    "two of five are down": (Cluster("01234", down="03"), 5),
    "the spare voters leave": (Cluster("01234", down="0"), 3),
    "an external voter is down": (Cluster("01x", down="x"), 2),
    "half of a pair is down": (Cluster("01", down="0", witness=WITNESS), 2),
    "the witness fails too": (Cluster("0123", down="0", witness={"state": "missing"}), 4),
    "pod 0 is no member": (Cluster("12", omitted="0"), 3),
    "an election intervenes": (Cluster(down="0", changes={20: {"has_leader": False}}), 3),
}
ALLOWED = {
    "all are ready": (Cluster(), 3),
    "a single member": (Cluster("0"), 1),
    "a pair": (Cluster("01"), 2),
    "an external voter is up": (Cluster("01x"), 2),
    "the broken pod is replaced first": (Cluster(down="2"), 3),
    "one of two broken pods is replaced first": (Cluster("01234", down="04"), 5),
    "a voter is spare": (Cluster("01234", down="0"), 5),
    "the witness is spare": (Cluster("0123", down="0", witness=WITNESS), 4),
    "new pods join first": (Cluster(down="0"), 5),
    "the broken pod leaves": (Cluster(down="1"), 1),
    "the quorum is already lost": (Cluster(down="01", has_leader=False), 3),
    "the pod was only restarting": (Cluster(down="0", changes={40: {"down": ""}}), 3),
}


@pytest.mark.parametrize(("cluster", "count"), UNSAFE.values(), ids=UNSAFE)
def test_a_restart_that_would_lose_the_quorum_is_refused(cluster: Cluster, count: int) -> None:
    before = cluster.voters
    with pytest.raises(SystemExit, match="a restart would lose the quorum"):
        cluster.upgrade(count)
    assert cluster.voters == before


@pytest.mark.parametrize(("cluster", "count"), ALLOWED.values(), ids=ALLOWED)
def test_other_restarts_are_allowed(cluster: Cluster, count: int) -> None:
    cluster.upgrade(count)
    assert cluster.now < 60


@pytest.mark.parametrize("down", ["0", "1"])
def test_a_restart_is_allowed_if_kubernetes_replaces_broken_pods_first(down: str) -> None:
    cluster = Cluster(down=down)
    cluster.upgrade(3, "broken-first")
    assert cluster.now == 0


def test_kubernetes_does_not_wait_for_an_external_voter() -> None:
    with pytest.raises(SystemExit, match="Without a-x, a restart would lose the quorum"):
        Cluster("01x", down="x").upgrade(2, "broken-first")


def test_a_change_without_a_restart_needs_no_spare_voter() -> None:
    cluster = Cluster("01234", down="0")
    cluster.upgrade(3, order=None)
    assert cluster.voters == "012"


def test_a_scale_down_continues_without_an_omitted_pod() -> None:
    cluster = Cluster("0234", omitted="1")
    cluster.upgrade(3, order=None)
    assert cluster.voters == "02"


def test_a_scale_down_to_only_omitted_pods_removes_no_voter() -> None:
    cluster = Cluster("12", omitted="0")
    with pytest.raises(SystemExit, match="Cannot remove a-1, a-2"):
        cluster.upgrade(1, order=None)
    assert cluster.voters == "12"


@pytest.mark.parametrize("cluster", [Cluster(strict="012"), Cluster(down="012")])
def test_a_strict_release_is_not_rolled_back_to_plaintext(cluster: Cluster) -> None:
    with pytest.raises(SystemExit, match=r"anyone could read.*secure-mode=permissive"):
        cluster.roll_back_to_plaintext(3, "strict")


@pytest.mark.parametrize(("deployed", "strict"), [("permissive", ""), ("strict", "2")])
def test_a_release_that_still_accepts_plaintext_is_rolled_back(deployed: str, strict: str) -> None:
    cluster = Cluster(strict=strict)
    cluster.roll_back_to_plaintext(2, deployed)
    assert cluster.voters == "01"
