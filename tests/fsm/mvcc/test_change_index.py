"""Reads at a revision that many later writes have left behind."""

import random

import pytest

from anchor.fsm import Write
from anchor.fsm.mvcc import recent_changes
from anchor.fsm.mvcc.recent_changes import RecentChanges
from anchor.fsm.write_buffer import WriteBuffer
from tests.support.fsm.mvcc import Member
from tests.support.fsm.stores import DictStore
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled
from tests.support.work import executed_lines

READS = {
    "key": lambda machine, revision: machine.record_as_of(b"hot", revision),
    "range": lambda machine, revision: machine.get_range((b"h", b"i"), revision),
    "replaced": lambda machine, revision: machine.replaced_at(revision),
}


@pytest.mark.parametrize("read", READS)
def test_later_writes_do_not_make_a_read_more_expensive(read):
    def cost(later_entries):
        member = Member()
        member.put(b"hot")
        machine, revision = member.machine, member.machine.revision
        machine.recent.delivered_revision = 0
        for number in range(later_entries):
            member.execute(Write(b"hot", b"v"), Write(b"other%d" % number, b"v"))
        assert READS[read](machine, revision)
        return executed_lines(READS[read], machine, revision + 1)

    assert cost(400) < 1.5 * cost(40)


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(10)))
def test_undoing_the_changes_in_a_range_gives_its_earlier_state(seed, monkeypatch):
    monkeypatch.setattr(recent_changes, "MAX_SCANNED_REVISIONS", 3)
    monkeypatch.setattr(recent_changes, "MAX_INDEX_GAP_REVISIONS", 2)
    rng, recent, states = random.Random(seed), RecentChanges(0, max_changes=80), [{}]
    keys = [b"k%02d" % number for number in range(30)]
    for _ in range(400):
        changes = []
        for _ in range(rng.randint(1, 3)):
            state = dict(states[-1])
            for key in rng.choices(keys, k=2):
                after = rng.choice((None, rng.randbytes(4)))
                changes.append((len(states), key, after, state.get(key)))
                state[key] = after
            states.append(state)
        recent.add([(changes, 1)])
        if rng.random() < 0.01:
            recent.reset(len(states) - 1)
        while rng.random() < 0.3:
            revision, first = rng.randrange(recent.since, len(states)), rng.randrange(24)
            *inside, end = keys[first : first + rng.randint(2, 6)]
            undone = states[-1] | recent.previous_records(revision, inside[0], end)
            for key in keys:
                assert undone.get(key) == states[revision if key in inside else -1].get(key)
            found = recent.within(revision, inside[0], end)
            created = sum(bool(states[-1].get(key)) - bool(undone.get(key)) for key in inside)
            assert sum(bool(after) - bool(before) for _, _, after, before in found) == created
        assert sum(map(len, recent._index._places.values())) <= 80


def test_changes_that_a_response_awaits_are_kept_within_the_limit():
    recent = RecentChanges(0)
    recent.awaited_revision = 2
    for revision, since in enumerate((0, 1, 2, 2, 2, 3), 1):
        recent.add([([(revision, b"k", b"v", None)], recent_changes.MAX_BYTES // 4)])
        assert recent.since == since


def test_buffered_writes_do_not_make_a_range_more_expensive():
    buffer, costs = WriteBuffer(DictStore()), []

    def read():
        return list(buffer.read_range(b"k", b"ka", b"kb", is_long=False, keys_only=False))

    for count in (10, 1000):
        assert buffer.add({b"kb%d" % number: b"" for number in range(count)} | {b"ka": b"v"}, 0)
        assert read() == [(b"ka", b"v")]
        costs.append(executed_lines(read))
    assert costs[0] == costs[1]
