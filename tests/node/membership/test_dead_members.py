"""``--remove-dead-after``: when a member counts as dead and is removed. The clock is simulated."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import TYPE_CHECKING, cast

import gevent
import pytest

from anchor.node.events import Events
from anchor.node.membership.dead_members import (
    MIN_STABLE_SECONDS,
    DeadMemberRemover,
    SilenceTracker,
    format_duration,
    no_member_ever_left,
)
from anchor.raft import Configuration, Entry, EntryKind, Member, SnapshotMetadata
from anchor.storage import MemoryLog
from anchor.transport import Identification, Unreachable
from tests.node.membership.test_membership import membership_of, while_the_world_turns
from tests.replica.replicas import IDS, World

if TYPE_CHECKING:
    from anchor.node.dependencies import NodeDependencies
    from anchor.storage import DataDirectory

DEAD_SECONDS = 600.0
LOOK_SECONDS = 10.0


class Watch:
    """n1 leads n2, n3 and some learners, and polls every ten seconds."""

    def __init__(self, *learners: str) -> None:
        self.now = 1000.0
        self.world = World()
        self.leader = self.world.elect("n1")
        self.away: set[str] = set()
        self.heard: dict[str, float] = {}  # times of contacts that only n2 had
        self.is_old = False  # old versions do not report contacts
        self.events = Events()
        whole = self.leader.raft.configuration
        members = {**whole.members, **{i: Member(i, f"{i}:1") for i in learners}}
        self._known = replace(whole, members=members, learners=frozenset(learners))
        self.leader.raft.propose_configuration(self._known)
        self.world.run()
        membership = membership_of(self.world, "n1")
        transport = membership._transport
        transport.identify = self._identify  # type: ignore[method-assign]
        transport.seconds_since_contact = {}.get  # type: ignore[method-assign,assignment]
        parts = SimpleNamespace(
            raft=self.leader.raft,
            transport=transport,
            directory=SimpleNamespace(log=self.world.logs["n1"]),
            events=self.events,
            remove_dead_after_seconds=DEAD_SECONDS,
        )
        self.dead = DeadMemberRemover(
            cast("NodeDependencies", parts),
            membership._remover,
            lambda member: member,
            lambda: self.now,
        )

    def _identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)
        member_id = address.partition(":")[0]
        if member_id in self.away:
            raise Unreachable(address)
        ago = {"n1": 0, **{i: int(1000 * (self.now - at)) for i, at in self.heard.items()}}
        heard = () if self.is_old else tuple(ago.items())
        return Identification(member_id, 0, "c", address, "", "", last_contacts=heard)

    def go_on(self, seconds: float) -> set[str]:
        """Advance time; return the members afterwards."""
        until = self.now + seconds
        while self.now < until:
            self.now += LOOK_SECONDS
            while_the_world_turns(self.world, self.dead.poll)
            if self._known != self.leader.raft.configuration:
                self._known = self.leader.raft.configuration
                self.dead.configuration_changed()
        return set(self.leader.raft.committed_configuration.members)


def test_who_was_silent_for_so_long_is_taken_out() -> None:
    watch = Watch()
    watch.away = {"n3"}
    assert watch.go_on(DEAD_SECONDS) == set(IDS)
    assert watch.go_on(LOOK_SECONDS) == {"n1", "n2"}
    assert watch.dead.removed_count == 1
    (event,) = watch.events.after(0)
    assert event.message == "removed dead member n3: no contact for 10 min"


def test_who_is_heard_by_anybody_is_not_dead() -> None:
    """Only the leader may be cut off from it."""
    watch = Watch()
    watch.away = {"n3"}
    watch.go_on(DEAD_SECONDS / 2)
    watch.heard["n3"] = watch.now
    assert watch.go_on(DEAD_SECONDS - LOOK_SECONDS) == set(IDS)
    watch.is_old = True  # its contacts are unknown
    assert watch.go_on(DEAD_SECONDS) == set(IDS)
    watch.is_old = False
    assert watch.go_on(DEAD_SECONDS + LOOK_SECONDS) == {"n1", "n2"}


def test_nobody_is_taken_out_while_another_is_away(caplog: pytest.LogCaptureFixture) -> None:
    """Not even a learner, although a majority of the voters responds."""
    watch = Watch("n4")
    watch.away = {"n4"}
    watch.go_on(DEAD_SECONDS)
    watch.away = {"n4", "n3"}  # n3 restarts
    assert watch.go_on(DEAD_SECONDS / 2) == {*IDS, "n4"}
    waits = "n4 is dead, but is not removed yet: n3 must be reachable"
    assert caplog.text.count(waits) == 1
    watch.away = {"n4"}
    assert watch.go_on(LOOK_SECONDS) == set(IDS)


def test_one_an_hour_is_taken_out_at_most() -> None:
    watch = Watch("n4", "n5")
    watch.away = {"n5"}
    watch.go_on(2 * LOOK_SECONDS)
    watch.away = {"n4", "n5"}
    assert watch.go_on(DEAD_SECONDS - LOOK_SECONDS) == {*IDS, "n4"}
    assert watch.go_on(MIN_STABLE_SECONDS - LOOK_SECONDS) == {*IDS, "n4"}
    assert watch.go_on(LOOK_SECONDS) == set(IDS)


A, B = Member("a", "a:1"), Member("b", "b:1")


def test_each_leader_counts_anew_and_a_pause_counts_as_little() -> None:
    silence = SilenceTracker(30.0)
    silence.update(5, 0.0, [A, B], {})
    silence.update(5, 10.0, [A, B], {"b": 4.0})
    silence.update(5, 10_010.0, [A, B], {})
    assert silence.dead(40.0) == ["a"]
    assert silence.dead(34.0) == ["a", "b"]
    assert silence.dead(40.1) == []
    moved = replace(A, address="c:1")  # it announced the new address itself
    silence.update(5, 10_020.0, [moved, B], {})
    assert silence.dead(1.0) == ["b"]
    silence.update(6, 10_030.0, [A, B], {})
    assert silence.dead(0.1) == []


@pytest.mark.parametrize(("told", "expected"), [("a ab ab", True), ("a ab b", False)])
def test_a_log_from_the_beginning_tells_whether_anybody_left(told: str, *, expected: bool) -> None:
    log = MemoryLog()
    directory = cast("DataDirectory", SimpleNamespace(log=log))
    assert no_member_ever_left(directory)
    history = [Configuration({i: Member(i) for i in ids}, frozenset(ids)) for ids in told.split()]
    for index, members in enumerate(history, 1):
        log.append([Entry(index, 1, EntryKind.CONFIGURATION, members.encode())])
    assert no_member_ever_left(directory) == expected
    log.record_snapshot(SnapshotMetadata(1, 1, history[0], 1))
    log.drop_prefix(1)
    assert not no_member_ever_left(directory)


def test_a_period_is_said_in_its_unit() -> None:
    assert [format_duration(s) for s in (1, 90, 86_400)] == ["1 s", "1.5 min", "24 h"]
