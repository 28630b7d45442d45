"""The revision at which a restored cluster continues, with and without a correct clock."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from anchor.conventions.revisions import time_ms_of
from anchor.fsm import (
    UNIQUE_ETAGS_SUFFIX,
    BumpRevision,
    Lifetime,
    MalformedPayloadError,
    Put,
    StateMachine,
    Transaction,
    Write,
    check_batch,
    revision_by_clock,
    revisions_suffix,
)
from anchor.fsm.commands import BATCH_POSITION_BITS, random_session_number
from anchor.fsm.mvcc.revision_bump import (
    FALLBACK_BUMP,
    is_from_long_history,
    revision_after_restore,
    unused_revision,
)
from anchor.raft import Entry
from tests.support.fsm.entries import BY_CLOCK, entry_of
from tests.support.fsm.stores import DictStore

RESTORED = datetime(2027, 1, 1, tzinfo=UTC)
LONG = 220_924_800_000_000  # what release 0.6.0 chose at that time


def at(time: datetime) -> int:
    """Return the revision for a wall-clock time."""
    return revision_by_clock(time.timestamp())


def test_each_restore_starts_after_all_earlier_ones() -> None:
    """This holds at 99,000 changes per second, also for a backup of a restored cluster."""
    backup, seen = 5000, 0
    for seconds in (0, 1, 2, 60, 3600):
        begin = unused_revision(backup, at(RESTORED + timedelta(seconds=seconds)))
        assert begin > seen
        seen = begin + 99_000
        if seconds == 2:
            backup = begin + 7
    assert seen < 10**14


@pytest.mark.parametrize("year", [1970, 2019, 2026, 9999])
def test_an_implausible_clock_gives_a_bump_of_one_billion(year: int) -> None:
    """The clock is behind the state's revision or absurdly far ahead."""
    known = at(RESTORED)
    assert unused_revision(known, at(RESTORED.replace(year=year))) == known + FALLBACK_BUMP


@pytest.mark.parametrize(
    ("commands", "origin", "begin"),
    [
        pytest.param((), 0, 1, id="of a new cluster"),
        pytest.param((), 7, BY_CLOCK, id="to which something may have been written"),
        pytest.param((Write(b"k", b"v"),), 0, BY_CLOCK, id="with a key"),
    ],
)
def test_only_a_new_store_starts_at_revision_1(
    commands: tuple[Write, ...], origin: int, begin: int
) -> None:
    """Any other may be an old copy whose later revisions clients have already seen."""
    machine = StateMachine(DictStore())
    machine.apply([entry_of(1, *commands, origin=origin, number=1)])
    machine.apply([entry_of(2, has_revisions=True)])
    assert (machine.revision, machine.compacted) == (begin, begin)


@pytest.mark.parametrize("year", [1970, 2020, 2026, 2027, 2051, 2052, 2200])
@pytest.mark.parametrize("known", [0, 5000, at(RESTORED), LONG])
def test_a_backup_is_restored_twice_with_any_clock_that_advances(year: int, known: int) -> None:
    seconds = RESTORED.replace(year=year).timestamp()
    first, second = (revision_after_restore(known, seconds + each) for each in (1, 61))
    assert max(known, FALLBACK_BUMP) < first < second - 100_000 < 2**52
    assert unused_revision(known, first) == first
    assert (second < 10**14) == (known != LONG)


@pytest.mark.parametrize(("known", "expected"), [(5000, LONG // 10), (LONG - 10**12, LONG)])
def test_a_restore_keeps_the_scale_and_shows_its_time(known: int, expected: int) -> None:
    assert revision_after_restore(known, RESTORED.timestamp()) == expected
    assert time_ms_of(expected) == RESTORED.timestamp() * 1000


def test_only_a_revision_of_the_other_scale_is_not_worth_waiting_for() -> None:
    assert is_from_long_history(LONG, 5)
    assert is_from_long_history(LONG, at(RESTORED))
    for revision, current in [
        (10**12, 5),
        (2**63 - 1, 5),
        (LONG + 9, LONG),
        (10**14 + 1, 10**14 - 1),
    ]:
        assert not is_from_long_history(revision, current)


@pytest.mark.parametrize(
    ("bump", "suffix", "expected"),
    [
        pytest.param(10**12, UNIQUE_ETAGS_SUFFIX, 10**12 + 1, id="restored"),
        pytest.param(10**12, b"", 3, id="restored, before protocol 7"),
        pytest.param(5000, UNIQUE_ETAGS_SUFFIX, 3, id="at an ordinary revision"),
    ],
)
def test_etags_follow_the_revision_after_a_bump(bump: int, suffix: bytes, expected: int) -> None:
    machine = StateMachine(DictStore())
    machine.apply([entry_of(1, has_revisions=True), entry_of(2, BumpRevision(bump))])
    expiring = Write(b"k", b"v", lifetime=Lifetime(ttl_ms=1000))
    commands = Write(b"k", b"v"), Transaction((), (Put(b"k", b"v"),)), expiring, expiring
    for number, command in enumerate(commands):
        entry = entry_of(3 + number, command)
        (outcome,) = machine.apply([Entry(entry.index, 1, entry.kind, entry.payload + suffix)])
        stored = machine.get(b"k")
        assert outcome is not None
        assert stored is not None
        assert outcome.raw_results[0][2] == stored.mod_index == expected + number


def test_the_batch_that_enables_revisions_in_an_old_state_has_an_unused_etag() -> None:
    machine = StateMachine(DictStore())
    entry = entry_of(2, Write(b"k", b"new"))
    suffix = revisions_suffix(at(RESTORED)) + UNIQUE_ETAGS_SUFFIX
    flagged = Entry(entry.index, 1, entry.kind, entry.payload + suffix)
    machine.apply([entry_of(1, Write(b"k", b"old")), flagged])
    stored = machine.get(b"k")
    assert stored is not None
    assert stored.mod_index == machine.revision > FALLBACK_BUMP


@pytest.mark.parametrize("random_bytes", [bytes(8), b"\xff" * 8])
def test_a_random_session_number_is_a_lease_id_above_all_derived_ones(random_bytes: bytes) -> None:
    assert 2**40 << BATCH_POSITION_BITS < random_session_number(random_bytes) < 2**63


def test_only_the_leader_asks_for_unique_etags() -> None:
    with pytest.raises(MalformedPayloadError, match="only the leader"):
        check_batch(UNIQUE_ETAGS_SUFFIX)
