"""Idempotency keys deduplicate writes for ten minutes of the state machine's clock."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.fsm import (
    IDEMPOTENCY_TTL_MS,
    IdempotencyKey,
    MalformedStateError,
    Result,
    StateMachine,
    Status,
    Write,
    idempotency_digest,
)
from anchor.fsm.apply import idempotency as module
from tests.fsm.entries import entry_of
from tests.fsm.history import History

if TYPE_CHECKING:
    from collections.abc import Callable


def test_a_request_sent_again_gets_its_first_answer_and_changes_nothing() -> None:
    history = History()
    first = history.write_by_key(b"once")
    before = dict(history.store.records)
    assert history.write_by_key(b"once") == first._replace(replayed=True)
    assert history.unchanged_but_for_progress(before)


def test_a_key_is_not_taken_for_another_request() -> None:
    history = History()
    history.write_by_key(b"once")
    before = dict(history.store.records)
    assert history.write_by_key(b"once", value=b"other").status is Status.REUSED
    assert history.unchanged_but_for_progress(before)


def test_a_key_is_forgotten_when_its_time_is_up() -> None:
    history = History()
    history.write_by_key(b"once")
    history.pass_time(IDEMPOTENCY_TTL_MS - 1)
    assert history.write_by_key(b"once").replayed
    history.pass_time(1001)
    assert not [key for key in history.store.records if key[:1] in b"ij"]
    assert history.machine.earliest_expiry_ms > 10**15
    assert not history.write_by_key(b"once").replayed
    assert history.version() == 2


def test_a_key_is_forgotten_to_the_moment_though_its_record_is_still_there() -> None:
    """Records are deleted once a second. A reused key gets a full new TTL."""
    history = History()
    history.clock_ms = 100
    history.write_by_key(b"once")
    history.pass_time(IDEMPOTENCY_TTL_MS - 50)
    assert history.write_by_key(b"once").replayed
    history.clock_ms += 100  # the same second
    assert not history.write_by_key(b"once").replayed
    history.pass_time(IDEMPOTENCY_TTL_MS - 100)
    assert history.write_by_key(b"once").replayed
    history.pass_time(1100)
    assert not [key for key in history.store.records if key[:1] in b"ij"]


def test_a_key_is_known_after_a_restart_too() -> None:
    history = History()
    history.write_by_key(b"once")
    history.machine = StateMachine(history.store)
    assert history.write_by_key(b"once").replayed
    history.pass_time(IDEMPOTENCY_TTL_MS - 1)
    assert not history.write_by_key(b"later").replayed
    assert history.write_by_key(b"once").replayed
    history.pass_time(1001)
    assert not history.write_by_key(b"once").replayed
    assert history.write_by_key(b"later").replayed


def test_a_key_is_known_whatever_a_leader_prepared_that_was_never_committed() -> None:
    history = History()
    history.write_by_key(b"once")
    retry = Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), 1))
    history.machine.prepare([entry_of(2, retry, clock_ms=history.clock_ms + 70_000)])
    assert history.write_by_key(b"once").replayed
    assert history.version() == 1


def test_a_request_may_be_remembered_by_another_digest_that_it_had() -> None:
    """Only for the same request and within the TTL. A new write is cached under its own."""

    def again(value: bytes) -> Result:
        digests = b"own".rjust(16), b"once".rjust(16)
        return history.write_once(
            Write(b"k", value, None, IdempotencyKey(digests[0], value[0], digests[1]))
        )

    history = History()
    first = history.write_once(Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), b"v"[0])))
    assert again(b"v") == first._replace(replayed=True)
    assert not again(b"w").replayed  # the other digest belongs to a different request
    assert again(b"w").replayed
    assert again(b"v").status is Status.REUSED
    history = History()
    history.clock_ms = 100
    history.write_once(Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), b"v"[0])))
    history.pass_time(IDEMPOTENCY_TTL_MS - 50)
    history.clock_ms += 100  # the same second: its record is still there
    assert not again(b"v").replayed


def test_no_more_are_remembered_than_there_is_room_for(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not applied without deduplication, even after a restart."""
    monkeypatch.setattr(module, "MAX_IDEMPOTENCY_KEYS", 2)
    history = History()
    history.write_by_key(b"a")
    history.write_by_key(b"b")
    history.machine = StateMachine(history.store)
    assert history.write_by_key(b"c").status is Status.TOO_MANY_KEYS
    assert history.write_by_key(b"a").replayed
    history.pass_time(IDEMPOTENCY_TTL_MS + 1000)
    assert history.write_by_key(b"c").status is Status.DONE


@pytest.mark.parametrize("cut", [0, 6, 9])
def test_keys_end_at_the_same_entry_however_the_log_is_cut(cut: int) -> None:
    history = History()
    for number in range(6):
        history.write_by_key(b"%d" % number)
        history.pass_time(IDEMPOTENCY_TTL_MS // 3)
    whole = History()
    whole.machine.apply(history.log[:cut])
    whole.machine.apply(history.log[cut:])
    assert whole.store.records == history.store.records
    assert whole.machine.digest == history.machine.digest


def test_each_key_ends_in_its_own_second() -> None:
    history = History()
    for number in range(4):
        history.write_by_key(b"%d" % number)
        history.pass_time(1000)
    history.pass_time(IDEMPOTENCY_TTL_MS - 5000)
    left = []
    for _ in range(4):
        history.pass_time(1000)
        left.append(sum(key.startswith(b"i") for key in history.store.records))
    assert left == [3, 2, 1, 0]


def test_keys_are_counted_before_there_is_a_clock() -> None:
    """A leader adds no timestamp until it has applied an entry of its own term."""
    history = History()
    history.clock_ms = 0
    history.write_by_key(b"once")
    assert StateMachine(history.store).earliest_expiry_ms == 0


@pytest.mark.parametrize("damage", [lambda r: r[:-1], lambda r: r[:8], lambda r: r + b"x"])
def test_a_damaged_record_is_not_passed_over(damage: Callable[[bytes], bytes]) -> None:
    """Ignoring it could apply a write twice."""
    history = History()
    history.write_by_key(b"once")
    key = b"i" + b"once".rjust(16)
    history.store.records[key] = damage(history.store.records[key])
    with pytest.raises(MalformedStateError):
        history.write_by_key(b"once")


def test_keys_that_differ_have_digests_that_differ() -> None:
    digests = {idempotency_digest(b"%d" % number) for number in range(100)}
    assert len(digests) == 100
    assert {len(digest) for digest in digests} == {16}
