"""``--remove-dead-after``: when a member counts as dead and is removed. The clock is simulated."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace
from typing import cast

import gevent
import pytest

from anchor.conventions.units import format_duration
from anchor.node.dependencies import NodeDependencies
from anchor.node.events import Events
from anchor.node.membership.dead_members import (
    MIN_STABLE_SECONDS,
    DeadMemberRemover,
    SilenceTracker,
    no_member_ever_left,
)
from anchor.raft import Configuration, Entry, EntryKind, Member, SnapshotMetadata
from anchor.storage import DataDirectory
from anchor.transport import Identification, Unreachable
from tests.node.membership.harness import membership_of, run_during
from tests.support.node.replicas import IDS, World
from tests.support.storage.memory_log import MemoryLog

DEAD_SECONDS = 600.0
POLL_SECONDS = 10.0


class Harness:
    """n1 leads n2, n3 and some learners, and polls every ten seconds."""

    def __init__(self, *learners: str) -> None:
        self.now = 1000.0
        self.world = World()
        self.leader = self.world.elect("n1")
        self.down: set[str] = set()
        self.contacts: dict[str, float] = {}  # times of contacts that only n2 had
        self.is_old = False  # old versions do not report contacts
        self.events = Events()
        initial = self.leader.raft.configuration
        members = {**initial.members, **{i: Member(i, f"{i}:1") for i in learners}}
        self._known = replace(initial, members=members, learners=frozenset(learners))
        self.leader.raft.propose_configuration(self._known)
        self.world.run()
        membership = membership_of(self.world, "n1")
        transport = membership._transport
        transport.identify = self._identify  # type: ignore[method-assign]
        transport.seconds_since_contact = {}.get  # type: ignore[method-assign,assignment]
        deps = SimpleNamespace(
            raft=self.leader.raft,
            transport=transport,
            directory=SimpleNamespace(log=self.world.logs["n1"]),
            events=self.events,
            remove_dead_after_seconds=DEAD_SECONDS,
        )
        self.remover = DeadMemberRemover(
            cast("NodeDependencies", deps),
            membership._remover,
            lambda member: member,
            lambda: self.now,
        )

    def _identify(self, address: str, timeout_seconds: float) -> Identification:
        assert timeout_seconds > 0
        gevent.sleep(0)
        member_id = address.partition(":")[0]
        if member_id in self.down:
            raise Unreachable(address)
        ago = {"n1": 0, **{i: int(1000 * (self.now - at)) for i, at in self.contacts.items()}}
        reported = () if self.is_old else tuple(ago.items())
        return Identification(member_id, 0, "c", address, "", "", last_contacts=reported)

    def advance(self, seconds: float) -> set[str]:
        """Advance time; return the members afterwards."""
        until = self.now + seconds
        while self.now < until:
            self.now += POLL_SECONDS
            run_during(self.world, self.remover.poll)
            if self._known != self.leader.raft.configuration:
                self._known = self.leader.raft.configuration
                self.remover.configuration_changed()
        return set(self.leader.raft.committed_configuration.members)


def test_silent_member_is_removed_exactly_after_the_period() -> None:
    harness = Harness()
    harness.down = {"n3"}
    assert harness.advance(DEAD_SECONDS) == set(IDS)
    assert harness.advance(POLL_SECONDS) == {"n1", "n2"}
    assert harness.remover.removed_count == 1
    (event,) = harness.events.after(0)
    assert event.message == "removed dead member n3: no contact for 10 min"


def test_member_in_contact_with_any_peer_is_not_dead() -> None:
    """Only the leader may be cut off from it."""
    harness = Harness()
    harness.down = {"n3"}
    harness.advance(DEAD_SECONDS / 2)
    harness.contacts["n3"] = harness.now
    assert harness.advance(DEAD_SECONDS - POLL_SECONDS) == set(IDS)
    harness.is_old = True  # its contacts are unknown
    assert harness.advance(DEAD_SECONDS) == set(IDS)
    harness.is_old = False
    assert harness.advance(DEAD_SECONDS + POLL_SECONDS) == {"n1", "n2"}


def test_no_member_is_removed_while_a_voter_is_down(caplog: pytest.LogCaptureFixture) -> None:
    """Not even a learner, although a majority of the voters responds."""
    harness = Harness("n4")
    harness.down = {"n4"}
    harness.advance(DEAD_SECONDS)
    harness.down = {"n4", "n3"}  # n3 restarts
    assert harness.advance(DEAD_SECONDS / 2) == {*IDS, "n4"}
    warning = "n4 is dead, but is not removed yet: n3 must be reachable"
    assert caplog.text.count(warning) == 1
    harness.down = {"n4"}
    assert harness.advance(POLL_SECONDS) == set(IDS)


@pytest.mark.system
def test_one_member_per_hour_is_removed_longest_silent_first() -> None:
    harness = Harness("n4", "n5")
    harness.down = {"n5"}
    harness.advance(2 * POLL_SECONDS)
    harness.down = {"n4", "n5"}
    assert harness.advance(DEAD_SECONDS - POLL_SECONDS) == {*IDS, "n4"}
    assert harness.advance(MIN_STABLE_SECONDS - POLL_SECONDS) == {*IDS, "n4"}
    assert harness.advance(POLL_SECONDS) == set(IDS)


A, B = Member("a", "a:1"), Member("b", "b:1")


def test_silence_restarts_each_term_and_a_pause_counts_as_one_step() -> None:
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


@pytest.mark.parametrize(("member_sets", "expected"), [("a ab ab", True), ("a ab b", False)])
def test_only_an_uncompacted_log_shows_that_no_member_left(
    member_sets: str, *, expected: bool
) -> None:
    log = MemoryLog()
    directory = cast("DataDirectory", SimpleNamespace(log=log))
    assert no_member_ever_left(directory)
    history = [
        Configuration({i: Member(i) for i in ids}, frozenset(ids)) for ids in member_sets.split()
    ]
    for index, members in enumerate(history, 1):
        log.append([Entry(index, 1, EntryKind.CONFIGURATION, members.encode())])
    assert no_member_ever_left(directory) == expected
    log.record_snapshot(SnapshotMetadata(1, 1, history[0], 1))
    log.drop_prefix(1)
    assert not no_member_ever_left(directory)


def test_duration_is_formatted_in_the_largest_unit() -> None:
    assert [format_duration(s) for s in (1, 90, 86_400)] == ["1.0 s", "90 s", "24 h"]


def test_one_new_voter_does_not_make_up_for_two_removed_ones() -> None:
    harness = Harness("n4")
    raft = harness.leader.raft
    raft.propose_configuration(replace(raft.configuration, vacancies=("n0",)))
    harness.world.run()
    harness.remover.configuration_changed()
    voters = frozenset({*IDS, "n4"})
    raft.propose_configuration(replace(raft.configuration, voters=voters, learners=frozenset()))
    harness.down = {"n4"}
    assert harness.advance(2 * DEAD_SECONDS) == set(IDS)
    assert "a new voter replaces it" in harness.events.after(0)[-1].message
    assert raft.committed_configuration.vacancies == ("n4",)
