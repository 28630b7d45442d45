"""When a snapshot is due."""

from __future__ import annotations

from itertools import pairwise

import pytest

from anchor.node.snapshots.snapshots import Thresholds, stagger_of
from anchor.raft import Configuration, Member

THRESHOLDS = Thresholds(1000, 1 << 20)


def members(count: int) -> Configuration:
    """Return a configuration with this many voters."""
    ids = [f"n{number}" for number in range(count)]
    return Configuration(members={i: Member(i) for i in ids}, voters=frozenset(ids))


def snapshot_indexes(stagger: float, last_index: int, step: int) -> list[int]:
    """Return the indexes of a member's snapshots if the log grows by ``step`` at a time."""
    taken = [0]
    for applied_index in range(0, last_index, step):
        if THRESHOLDS.are_exceeded(stagger, taken[-1], applied_index, 0):
            taken.append(applied_index)
    return taken[1:]


@pytest.mark.parametrize("count", [1, 2, 3, 5, 7])
def test_members_snapshot_at_evenly_staggered_indexes(count: int) -> None:
    configuration = members(count)
    all_indexes = []
    for member_id in configuration.members:
        own = snapshot_indexes(stagger_of(member_id, configuration), 10_000, 10)
        assert [later - earlier for earlier, later in pairwise(own)] == [1000] * (len(own) - 1)
        assert own[0] <= 1000
        all_indexes += own
    all_indexes.sort()
    gaps = [later - earlier for earlier, later in pairwise(all_indexes)]
    assert min(gaps) >= 1000 // count - 20


def test_late_member_takes_only_one_snapshot() -> None:
    assert THRESHOLDS.are_exceeded(0.5, 0, 90_000, 0)
    assert not THRESHOLDS.are_exceeded(0.5, 90_000, 90_001, 0)


def test_byte_threshold_triggers_a_staggered_snapshot() -> None:
    assert THRESHOLDS.are_exceeded(0.0, 100, 101, 1 << 20)
    assert not THRESHOLDS.are_exceeded(0.0, 100, 101, (1 << 20) - 1)
    assert THRESHOLDS.are_exceeded(0.5, 100, 101, (1 << 20) * 7 // 8)
    assert not THRESHOLDS.are_exceeded(0.0, 101, 101, 1 << 30)


def test_log_is_limited_to_an_eighth_of_the_spare_space_but_at_least_1_mib() -> None:
    wanted = Thresholds(1000, 64 << 20)
    sizes = [wanted.within(free << 20).size_bytes >> 20 for free in (10_000, 512, 80, 1)]
    assert sizes == [64, 64, 10, 1]


def test_non_member_has_no_stagger() -> None:
    assert stagger_of("other", members(3)) == 0.0
