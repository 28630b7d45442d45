"""The append outbox: merging, splitting and deduplication, and the chunk sizer."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.raft.messages import AppendEntries
from anchor.transport.options import TransportOptions
from anchor.transport.outgoing.append_outbox import (
    AppendOutbox,
    merge_appends,
    out_of_band_heartbeat,
)
from anchor.transport.outgoing.channel import INITIAL_CHUNK_BYTES, MIN_CHUNK_BYTES, ChunkSizer
from tests.support.transport.harness import acknowledge, append

OPTIONS = TransportOptions()


def drain(outbox: AppendOutbox) -> Iterator[AppendEntries]:
    """Pop messages until the outbox is empty."""
    return iter(outbox.pop, None)


def entry_indexes(messages: list[AppendEntries]) -> list[int]:
    """Return the indexes of all entries, in order."""
    return [entry.index for message in messages for entry in message.entries]


@pytest.mark.system
@given(
    st.lists(st.integers(min_value=0, max_value=3), min_size=1, max_size=12),
    st.sampled_from([10, 20_000, 70_000]),
)
def test_merging_and_splitting_preserve_the_log(sizes: list[int], entry_bytes: int) -> None:
    """No entry is lost or duplicated, and each message continues the previous one."""
    outbox = AppendOutbox(OPTIONS)
    index = 0
    for number, size in enumerate(sizes):
        outbox.append(append("a", "b", index, (bytes(entry_bytes),) * size, read_round=number))
        index += size
    messages = list(drain(outbox))
    assert entry_indexes(messages) == list(range(1, index + 1))
    assert messages[-1].read_round == len(sizes) - 1
    known = 0
    for message in messages:
        assert message.prev_log_index == known
        assert bool(message.prev_log_term) == bool(known)
        known += len(message.entries)


def test_only_contiguous_appends_of_one_epoch_and_term_are_merged() -> None:
    first = append("a", "b", 3, (b"x", b"y"))
    merged = merge_appends(first, append("a", "b", 5, (b"z",), read_round=7))
    assert merged is not None
    assert [entry.payload for entry in merged.entries] == [b"x", b"y", b"z"]
    assert (merged.prev_log_index, merged.read_round) == (3, 7)
    assert merge_appends(first, append("a", "b", 5, epoch=2)) is None
    assert merge_appends(first, append("a", "b", 5, term=2)) is None
    assert merge_appends(first, append("a", "b", 6)) is None
    assert merge_appends(first, append("a", "b", 4)) is None
    heartbeat = append("a", "b", 3, ())
    assert merge_appends(heartbeat, heartbeat) == heartbeat


def test_a_merge_keeps_the_highest_offer() -> None:
    plain, offer = append("a", "b", 3, ()), append("a", "b", 3, ())
    offer.durable_index = 3
    assert merge_appends(offer, plain) == merge_appends(plain, offer) == offer


def test_a_merge_adds_no_waiver() -> None:
    plain, waiver = append("a", "b", 3, ()), append("a", "b", 3, ())
    waiver.waives_lease = True
    assert merge_appends(waiver, waiver) == waiver
    assert merge_appends(waiver, plain) == merge_appends(plain, waiver) == plain


def test_heartbeat_is_merged_into_a_probe_with_the_same_prev_index() -> None:
    """Heartbeats must not pile up behind a queued probe."""
    probe = append("a", "b", 3, (b"x",))
    merged = merge_appends(probe, append("a", "b", 3, (), read_round=7))
    assert merged is not None
    assert (merged.entries, merged.read_round) == (probe.entries, 7)


def test_messages_of_an_old_epoch_are_dropped() -> None:
    outbox = AppendOutbox(OPTIONS)
    outbox.append(append("a", "b", 50, (b"x",) * 3))
    outbox.append(append("a", "b", 53, (b"y",)))
    newer = append("a", "b", 10, (b"z",), epoch=2)
    outbox.append(newer)
    assert list(drain(outbox)) == [newer]


def test_entries_are_sent_once_per_epoch() -> None:
    """After a successful probe, the core sends the same entries again."""
    outbox = AppendOutbox(OPTIONS)
    outbox.append(append("a", "b", 0, (b"x",) * 5))
    first = list(drain(outbox))
    outbox.append(append("a", "b", 2, (b"x",) * 3, read_round=1))
    outbox.append(append("a", "b", 2, (b"x",) * 5, read_round=2))
    later = list(drain(outbox))
    assert entry_indexes(first + later) == [1, 2, 3, 4, 5, 6, 7]
    assert [(m.prev_log_index, m.prev_log_term, m.read_round) for m in later] == [(5, 1, 2)]


def test_large_first_append_is_preceded_by_an_empty_one() -> None:
    """Otherwise the follower would close the stream before it learns the sender."""
    outbox = AppendOutbox(OPTIONS)
    probe = append("a", "b", 7, (bytes(100_000),))
    outbox.append(probe)
    assert list(drain(outbox)) == [append("a", "b", 7, ()), probe]
    small = AppendOutbox(OPTIONS)
    small.append(append("a", "b", 7))
    assert list(drain(small)) == [append("a", "b", 7)]


def test_out_of_band_heartbeat_requires_a_success_in_the_same_epoch() -> None:
    """Before that, its response would mislead the leader about the match index."""
    heartbeat = append("a", "b", 9, (), epoch=2, read_round=5)
    success = acknowledge(append("a", "b", 3, epoch=2))
    assert out_of_band_heartbeat(heartbeat, success) == append(
        "a", "b", 0, (), epoch=2, read_round=5
    )
    assert out_of_band_heartbeat(heartbeat, None) is None
    assert out_of_band_heartbeat(heartbeat, replace(success, success=False)) is None
    assert out_of_band_heartbeat(heartbeat, replace(success, epoch=1)) is None
    assert out_of_band_heartbeat(heartbeat, replace(success, term=2)) is None


def test_chunk_size_grows_on_fast_sends_and_shrinks_to_the_target_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    now = 100.0
    monkeypatch.setattr("anchor.transport.outgoing.channel.time.monotonic", lambda: now)
    sizer = ChunkSizer(1 << 20, target_seconds=0.25)

    def send_taking(seconds: float) -> int:
        nonlocal now
        sizer.on_send_start(sizer.size_bytes)
        now += seconds
        sizer.on_send_end()
        return sizer.size_bytes

    grown = [send_taking(0.0) for _ in range(5)]
    assert grown == [
        2 * INITIAL_CHUNK_BYTES,
        4 * INITIAL_CHUNK_BYTES,
        8 * INITIAL_CHUNK_BYTES,
        1 << 20,
        1 << 20,
    ]
    assert send_taking(2.0) == 128 << 10  # 4 Mbit/s
    assert send_taking(0.25) == 128 << 10
    assert send_taking(1000.0) == MIN_CHUNK_BYTES
    assert send_taking(0.01) == 2 * MIN_CHUNK_BYTES
