"""What waits for a member's stream: joined where it may be, cut to what the link bears, once."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from hypothesis import given
from hypothesis import strategies as st

from anchor.transport.appends import Appends, join_appends, overtaking
from anchor.transport.chunk_size import FIRST_BYTES, LEAST_BYTES, Portions
from anchor.transport.options import TransportOptions
from tests.transport.harness import acknowledge, append

if TYPE_CHECKING:
    from collections.abc import Iterator

    import pytest

    from anchor.raft.messages import AppendEntries

OPTIONS = TransportOptions()


def all_of(appends: Appends) -> Iterator[AppendEntries]:
    """What leaves, as fast as it is taken."""
    return iter(appends.pop, None)


def said(messages: list[AppendEntries]) -> list[int]:
    """The indexes of all entries, in the order in which they travel."""
    return [entry.index for message in messages for entry in message.entries]


@given(
    st.lists(st.integers(min_value=0, max_value=3), min_size=1, max_size=12),
    st.sampled_from([10, 20_000, 70_000]),
)
def test_what_leaves_says_the_same_as_what_was_put(sizes: list[int], entry_bytes: int) -> None:
    """Joined or cut, no entry is lost, none comes twice, and each message fits the log."""
    appends = Appends(OPTIONS)
    index = 0
    for number, size in enumerate(sizes):
        appends.append(append("a", "b", index, (bytes(entry_bytes),) * size, read_round=number))
        index += size
    messages = list(all_of(appends))
    assert said(messages) == list(range(1, index + 1))
    assert messages[-1].read_round == len(sizes) - 1
    known = 0
    for message in messages:
        assert message.prev_log_index == known
        assert bool(message.prev_log_term) == bool(known)
        known += len(message.entries)


def test_appends_are_joined_only_where_one_goes_on_from_the_other() -> None:
    """Another epoch, another term, a gap or an overlap stays apart."""
    first = append("a", "b", 3, (b"x", b"y"))
    joined = join_appends(first, append("a", "b", 5, (b"z",), read_round=7))
    assert joined is not None
    assert [entry.payload for entry in joined.entries] == [b"x", b"y", b"z"]
    assert (joined.prev_log_index, joined.read_round) == (3, 7)
    assert join_appends(first, append("a", "b", 5, epoch=2)) is None
    assert join_appends(first, append("a", "b", 5, term=2)) is None
    assert join_appends(first, append("a", "b", 6)) is None
    assert join_appends(first, append("a", "b", 4)) is None
    heartbeat = append("a", "b", 3, ())
    assert join_appends(heartbeat, heartbeat) == heartbeat


def test_a_heartbeat_joins_the_probe_that_asks_for_the_same_place() -> None:
    """While a probe waits the core asks again with each heartbeat: that need not pile up."""
    probe = append("a", "b", 3, (b"x",))
    joined = join_appends(probe, append("a", "b", 3, (), read_round=7))
    assert joined is not None
    assert (joined.entries, joined.read_round) == (probe.entries, 7)


def test_an_epoch_that_is_over_is_not_sent() -> None:
    """The core begins anew where it was refused, and what it had sent ahead is of no use."""
    appends = Appends(OPTIONS)
    appends.append(append("a", "b", 50, (b"x",) * 3))
    appends.append(append("a", "b", 53, (b"y",)))
    news = append("a", "b", 10, (b"z",), epoch=2)
    appends.append(news)
    assert list(all_of(appends)) == [news]


def test_what_an_epoch_has_said_is_not_said_again() -> None:
    """Once its probe has succeeded the core sends the same entries again, and more."""
    appends = Appends(OPTIONS)
    appends.append(append("a", "b", 0, (b"x",) * 5))
    first = list(all_of(appends))
    appends.append(append("a", "b", 2, (b"x",) * 3, read_round=1))
    appends.append(append("a", "b", 2, (b"x",) * 5, read_round=2))
    later = list(all_of(appends))
    assert said(first + later) == [1, 2, 3, 4, 5, 6, 7]
    assert [(m.prev_log_index, m.prev_log_term, m.read_round) for m in later] == [(5, 1, 2)]


def test_a_stream_that_begins_with_much_says_first_who_speaks() -> None:
    """The member would otherwise hear nothing for as long as that takes, and hang up."""
    appends = Appends(OPTIONS)
    probe = append("a", "b", 7, (bytes(100_000),))
    appends.append(probe)
    assert list(all_of(appends)) == [append("a", "b", 7, ()), probe]
    small = Appends(OPTIONS)
    small.append(append("a", "b", 7))
    assert list(all_of(small)) == [append("a", "b", 7)]


def test_a_heartbeat_overtakes_once_the_core_knows_where_the_logs_meet() -> None:
    """It asks about no entry: those may be on their way. Before, its answer would mislead."""
    heartbeat = append("a", "b", 9, (), epoch=2, read_round=5)
    success = acknowledge(append("a", "b", 3, epoch=2))
    assert overtaking(heartbeat, success) == append("a", "b", 0, (), epoch=2, read_round=5)
    assert overtaking(heartbeat, None) is None
    assert overtaking(heartbeat, replace(success, success=False)) is None
    assert overtaking(heartbeat, replace(success, epoch=1)) is None
    assert overtaking(heartbeat, replace(success, term=2)) is None


def test_a_portion_is_as_large_as_leaves_in_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """They grow while they leave at once, and after one that took too long the next fits."""
    now = 100.0
    monkeypatch.setattr("anchor.transport.chunk_size.time.monotonic", lambda: now)
    portions = Portions(1 << 20, seconds=0.25)

    def leaves_in(seconds: float) -> int:
        nonlocal now
        portions.begins(portions.size_bytes)
        now += seconds
        portions.ended()
        return portions.size_bytes

    grown = [leaves_in(0.0) for _ in range(5)]
    assert grown == [2 * FIRST_BYTES, 4 * FIRST_BYTES, 8 * FIRST_BYTES, 1 << 20, 1 << 20]
    assert leaves_in(2.0) == 128 << 10  # 4 Mbit/s
    assert leaves_in(0.25) == 128 << 10
    assert leaves_in(1000.0) == LEAST_BYTES
    assert leaves_in(0.01) == 2 * LEAST_BYTES
