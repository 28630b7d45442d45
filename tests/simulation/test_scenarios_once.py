"""Dangers to what is sent again: writes that are done twice, and sessions that end too early.

Each story has to get into its danger, and says whom that has bitten; all invariants are checked on
the way, and at the end every answer that clients got.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.fsm.encoding.commands import decode_batch
from anchor.raft import EntryKind
from tests.linearizability import Outcome
from tests.simulation.requests import Once
from tests.simulation.story import told

if TYPE_CHECKING:
    from tests.simulation.node import Node
    from tests.simulation.story import Asker, Story

SEEDS = pytest.mark.parametrize("seed", range(3))


def lose_the_answer(story: Story, leader: Node, writer: Asker) -> None:
    """Let a write be done, and the node that the client has asked crash before it can say so."""
    writer.put("n3", "first")
    index = leader.raft.last_log_index + 1
    story.until(lambda: leader.raft.commit_index == index)
    writer.wait()
    asked = story.node("n3")
    asked.crash()
    asked.start()


@SEEDS
@pytest.mark.parametrize("once", [Once.SESSION, Once.KEY])
def test_a_write_sent_again_does_not_undo_what_came_after_it(seed: int, once: Once) -> None:
    """Clients of etcd send writes again by themselves: lost updates (etcd-io/jetcd #1444)."""
    with told(seed) as story:
        leader, writer = story.lead("n1"), story.asker(once)
        if once is Once.SESSION:
            writer.open_session("n1")
            story.until(lambda: writer.session)
        lose_the_answer(story, leader, writer)
        leader.crash()
        story.elect("n2")
        story.asker().put_all(story, "n2", "second")
        writer.go_on("n3")
        story.until(writer.answer)
        assert story.seen["replayed"] == 1
        found = story.node("n3").replica.machine.get(b"k0")
        assert found is not None
        assert found.value == b"second"


@SEEDS
def test_a_batch_in_the_log_twice_is_done_once(seed: int) -> None:
    """What is proposed again after a leader was lost may be there already (thesis §6.3)."""
    with told(seed) as story:
        leader, follower, writer = story.lead("n1"), story.node("n3"), story.asker()
        writer.put("n3", "forwarded")
        story.until(lambda: story.node("n2").disk.durable.last_index > follower.raft.commit_index)
        leader.crash()
        story.connect("n2 n3")
        story.elect("n2")
        story.until(writer.answer)
        assert len(batches_in(follower)) == 2
        assert len(set(batches_in(follower))) == 1


def batches_in(node: Node) -> list[tuple[int, int]]:
    """The origin and the number of each batch in a node's log that somebody gathered."""
    entries = node.disk.written.entries
    batches = (decode_batch(e.payload) for e in entries if e.kind is EntryKind.COMMAND)
    return [(batch.origin, batch.number) for batch in batches if batch.origin]


@SEEDS
def test_a_leader_whose_clock_jumps_ends_no_session(seed: int) -> None:
    """A leader of etcd that had been stuck revoked all leases at once (etcd-io/etcd #15247)."""
    with told(seed, session_ttl_ms=5000) as story:
        leader, writer = story.lead("n1"), story.asker(Once.SESSION)
        writer.open_session("n1")
        story.until(lambda: writer.session)
        for _ in range(3):
            clock_ms = leader.clock_ms()
            leader.sleep(60_000.0)
            assert leader.clock_ms() > clock_ms + 5000
            story.let_pass(500.0)
        writer.put_all(story, "n1", "in time")
        assert story.seen["session ended"] == 0


@SEEDS
def test_a_write_of_a_session_that_has_ended_is_not_done(seed: int) -> None:
    """Nobody remembers whether it was done before, so it may not be now (thesis §6.3)."""
    with told(seed, session_ttl_ms=500) as story:
        leader, writer = story.lead("n1"), story.asker(Once.SESSION)
        writer.open_session("n1")
        story.until(lambda: writer.session)
        lose_the_answer(story, leader, writer)
        for _ in range(3):  # time passes for sessions as others write
            story.let_pass(1000.0)
            story.asker().put_all(story, "n2", f"at {story.cluster.agenda.now_ms}")
        writer.go_on("n3")
        story.until(writer.answer)
        answer = writer.answer()
        assert answer is not None
        assert answer.outcome is Outcome.UNKNOWN
        assert story.seen["session ended"] == 1
