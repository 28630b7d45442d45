"""Incarnations distinguish a wiped disk from its predecessor with the same ID."""

from __future__ import annotations

import random

from anchor.raft import (
    AppendEntriesResponse,
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    Options,
    Raft,
)
from tests.support.storage.memory_log import MemoryLog


def configuration(*members: Member, learners: frozenset[str] = frozenset()) -> Configuration:
    """Return a configuration in which all members except ``learners`` are voters."""
    ids = frozenset(member.id for member in members)
    return Configuration({m.id: m for m in members}, ids - learners, learners=learners)


def leader_with(log: MemoryLog) -> Raft:
    """Return a single-voter leader with all of its state persisted."""
    raft = Raft("n1", log, Options(), random.Random(1))
    raft.campaign()
    settle(raft, log)
    return raft


def settle(raft: Raft, log: MemoryLog) -> None:
    """Persist and apply all Readys, and drop their messages."""
    while raft.has_ready():
        ready = raft.ready()
        log.append(ready.entries, ready.hard_state)
        log.sync()
        raft.persisted(ready.number)
        if ready.committed:
            raft.applied(ready.committed[-1].index)


def test_a_new_incarnation_starts_with_match_index_zero() -> None:
    log = MemoryLog()
    first = configuration(Member("n1"))
    log.append([Entry(1, 1, EntryKind.CONFIGURATION, first.encode())], HardState(1))
    log.sync()
    raft = leader_with(log)
    learner = frozenset({"n2"})
    raft.propose_configuration(
        configuration(Member("n1"), Member("n2", incarnation=1), learners=learner)
    )
    settle(raft, log)
    progress = raft.progress["n2"]
    raft.step(AppendEntriesResponse(raft.term, "n2", "n1", True, 3, 0, 0, 0, 0, progress.epoch))
    assert raft.progress["n2"].match_index == 3
    raft.propose_configuration(
        configuration(Member("n1"), Member("n2", incarnation=2), learners=learner)
    )
    assert raft.progress["n2"].match_index == 0
    assert raft.progress["n2"].epoch != progress.epoch


def test_a_removed_member_knows_of_its_removal_after_a_restart() -> None:
    """The log contains both the configuration with it and the one without it."""
    log = MemoryLog()
    both = configuration(Member("n1"), Member("n2"))
    alone = configuration(Member("n2"))
    log.append(
        [
            Entry(1, 1, EntryKind.CONFIGURATION, both.encode()),
            Entry(2, 1, EntryKind.CONFIGURATION, alone.encode()),
        ],
        HardState(1),
    )
    log.sync()
    raft = Raft("n1", log, Options(), random.Random(1), applied_index=2)
    assert raft.is_removed
    newcomer = Raft("n3", log, Options(), random.Random(1), applied_index=2)
    assert not newcomer.is_removed


def test_a_replacement_does_not_inherit_the_removal_of_its_predecessor() -> None:
    log = MemoryLog()
    with_old = configuration(Member("n1", incarnation=1), Member("n2"))
    alone = configuration(Member("n2"))
    log.append(
        [
            Entry(1, 1, EntryKind.CONFIGURATION, with_old.encode()),
            Entry(2, 1, EntryKind.CONFIGURATION, alone.encode()),
        ],
        HardState(1),
    )
    log.sync()
    assert Raft("n1", log, Options(), random.Random(1), applied_index=2, incarnation=1).is_removed
    newcomer = Raft("n1", log, Options(), random.Random(1), applied_index=2, incarnation=2)
    assert not newcomer.is_removed
