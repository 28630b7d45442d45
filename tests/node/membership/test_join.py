"""A joining node logs each obstacle once, however many peers report it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import cast

import gevent
import pytest

from anchor.node.dependencies import JoinOptions, NodeDependencies
from anchor.node.events import Events
from anchor.node.membership import join
from anchor.node.membership.join import Joiner
from anchor.raft import Member
from anchor.transport import JoinRequest, JoinResponse, Unreachable

OBSTACLE = "the disk of n3 is lost, and n1 cannot be reached"


class Peers:
    """n1 is unreachable. The others relay the leader's rejection until it accepts n3."""

    def __init__(self) -> None:
        self.rejections = 6  # three rounds

    def join(self, address: str, request: JoinRequest, timeout_seconds: float) -> JoinResponse:
        assert request.replace_lost
        assert timeout_seconds > 0
        if address == "n1:1":
            raise Unreachable("n1:1: connection refused")
        self.rejections -= 1
        if self.rejections >= 0:
            return JoinResponse("unreachable", OBSTACLE)
        return JoinResponse(cluster_id="c", leader_id="n2")


def test_each_obstacle_is_logged_once_and_reported_until_the_join_succeeds(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    peers = Peers()
    raft = SimpleNamespace(
        committed_configuration=None,
        is_removed=False,
        is_member_of=lambda _configuration: peers.rejections < 0,
    )
    deps = SimpleNamespace(
        raft=raft,
        transport=peers,
        directory=SimpleNamespace(identity=SimpleNamespace(cluster_id="c", lost_state="")),
        peers=("n1:1", "n2:1", "n4:1"),
        local_member=Member("n3", "n3:1", incarnation=33),
        join_options=JoinOptions(replace_lost=True),
        events=Events(),
    )
    joiner = Joiner(cast("NodeDependencies", deps))
    reasons: list[str] = []
    monkeypatch.setattr(join, "WARN_AFTER_SECONDS", -1.0)
    monkeypatch.setattr(gevent, "sleep", lambda _seconds: reasons.append(joiner.reason))
    joiner.run()
    assert caplog.text.count(OBSTACLE) == caplog.text.count("connection refused") == 1
    assert reasons == [f"n2:1 rejected the join request: {OBSTACLE}"] * 3 + [""]


def test_rejoin_adds_a_removed_node_without_a_log_only_once() -> None:
    def respond(_address: str, request: JoinRequest, _seconds: float) -> JoinResponse:
        return JoinResponse("conflict", "removed") if request.incarnation else JoinResponse()

    deps = SimpleNamespace(
        raft=None,
        transport=SimpleNamespace(join=respond),
        directory=SimpleNamespace(identity=SimpleNamespace(cluster_id="c", lost_state="")),
        peers=("n1:1",),
        local_member=Member("n3", "n3:1", incarnation=33),
        join_options=JoinOptions(rejoin=True),
    )
    joiner = Joiner(cast("NodeDependencies", deps))
    assert [list(joiner._request_join()) for _ in range(2)] == [[], ["removed"]]


def test_a_node_whose_invitation_was_interrupted_asks_to_repeat_it() -> None:
    deps = SimpleNamespace(
        raft=None,
        transport=None,
        directory=SimpleNamespace(identity=SimpleNamespace(cluster_id="c", lost_state="")),
        peers=(),
        local_member=Member("n3", "n3:1", incarnation=33),
        join_options=JoinOptions(),
    )
    reason = Joiner(cast("NodeDependencies", deps)).reason
    assert reason == "it waits for `member add` in cluster c; repeat that command"
