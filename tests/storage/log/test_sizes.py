"""Log size estimates, accurate to one mark interval of 64 KiB."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.storage.log.rocks_log import LogSizes

MARK_BYTES = 64 << 10

sizes = st.lists(st.integers(1, 200_000), min_size=1, max_size=60)


def filled(entries: list[int]) -> LogSizes:
    """Return the sizes of a log with entries of these sizes, starting at index 1."""
    log = LogSizes()
    for index, size_bytes in enumerate(entries, 1):
        log.appended(index, index, size_bytes)
    return log


@pytest.mark.system
@given(sizes, st.data())
def test_bytes_after_overestimates_by_less_than_one_mark(
    entries: list[int], data: st.DataObject
) -> None:
    log = filled(entries)
    dropped = data.draw(st.integers(0, len(entries)))
    log.dropped(dropped)
    for index in range(dropped, len(entries) + 1):
        estimate, actual = log.bytes_after(index), sum(entries[index:])
        assert actual <= estimate < actual + MARK_BYTES


@pytest.mark.system
@given(sizes, st.integers(0, 1 << 20), st.data())
def test_tail_is_within_its_limit_and_not_needlessly_short(
    entries: list[int], size_bytes: int, data: st.DataObject
) -> None:
    log = filled(entries)
    end = data.draw(st.integers(1, len(entries)))
    first = log.first_after(size_bytes, end)
    assert 0 <= first <= end
    tail_bytes = sum(entries[first:end])
    assert tail_bytes <= size_bytes + MARK_BYTES
    if first > 0:
        assert tail_bytes + max(entries) + 2 * MARK_BYTES > size_bytes


@pytest.mark.system
@given(sizes, sizes, st.data())
def test_overwritten_entries_do_not_count(
    old: list[int], new: list[int], data: st.DataObject
) -> None:
    log = filled(old)
    start = data.draw(st.integers(1, len(old)))
    for index, size_bytes in enumerate(new, start):
        log.appended(index, index, size_bytes)
    actual = sum(old[: start - 1]) + sum(new)
    assert actual - MARK_BYTES < log.bytes_after(0) <= actual


def test_reset_starts_counting_from_zero() -> None:
    log = filled([100_000] * 5)
    log.reset()
    assert log.bytes_after(5) == 0
    log.appended(9, 9, 70_000)
    assert log.bytes_after(8) == 70_000
