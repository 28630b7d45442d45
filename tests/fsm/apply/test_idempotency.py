"""Idempotency keys deduplicate writes for ten minutes of the state machine's clock."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from anchor.fsm import (
    IdempotencyKey,
    MalformedStateError,
    Result,
    StateMachine,
    Status,
    Write,
    idempotency_digest,
)
from anchor.fsm.apply import idempotency as module
from anchor.fsm.apply.idempotency import IDEMPOTENCY_TTL_MS
from tests.support.fsm.driver import Driver
from tests.support.fsm.entries import entry_of


def test_a_retry_gets_the_cached_result_and_changes_nothing() -> None:
    driver = Driver()
    first = driver.write_by_key(b"once")
    before = dict(driver.store.records)
    assert driver.write_by_key(b"once") == first._replace(replayed=True)
    assert driver.only_applied_changed(before)


def test_a_key_reused_for_another_request_is_rejected() -> None:
    driver = Driver()
    driver.write_by_key(b"once")
    before = dict(driver.store.records)
    assert driver.write_by_key(b"once", value=b"other").status is Status.REUSED
    assert driver.only_applied_changed(before)


def test_a_key_and_its_records_expire_after_the_ttl() -> None:
    driver = Driver()
    driver.write_by_key(b"once")
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 1)
    assert driver.write_by_key(b"once").replayed
    driver.advance_clock(1001)
    assert not [key for key in driver.store.records if key[:1] in b"ij"]
    assert driver.machine.earliest_expiry_ms > 10**15
    assert not driver.write_by_key(b"once").replayed
    assert driver.version() == 2


def test_a_key_expires_exactly_even_before_its_record_is_deleted() -> None:
    """Records are deleted once a second. A reused key gets a full new TTL."""
    driver = Driver()
    driver.clock_ms = 100
    driver.write_by_key(b"once")
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 50)
    assert driver.write_by_key(b"once").replayed
    driver.clock_ms += 100  # the same second
    assert not driver.write_by_key(b"once").replayed
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 100)
    assert driver.write_by_key(b"once").replayed
    driver.advance_clock(1100)
    assert not [key for key in driver.store.records if key[:1] in b"ij"]


def test_keys_and_their_expiry_survive_a_restart() -> None:
    driver = Driver()
    driver.write_by_key(b"once")
    driver.machine = StateMachine(driver.store)
    assert driver.write_by_key(b"once").replayed
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 1)
    assert not driver.write_by_key(b"later").replayed
    assert driver.write_by_key(b"once").replayed
    driver.advance_clock(1001)
    assert not driver.write_by_key(b"once").replayed
    assert driver.write_by_key(b"later").replayed


def test_a_discarded_prepared_entry_with_a_later_clock_does_not_expire_a_key() -> None:
    driver = Driver()
    driver.write_by_key(b"once")
    retry = Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), 1))
    driver.machine.prepare([entry_of(2, retry, clock_ms=driver.clock_ms + 70_000)])
    assert driver.write_by_key(b"once").replayed
    assert driver.version() == 1


def test_a_request_is_also_found_under_its_other_digest() -> None:
    """Only for the same request and within the TTL. A new write is cached under its own."""

    def again(value: bytes) -> Result:
        digests = b"own".rjust(16), b"once".rjust(16)
        return driver.apply_write(
            Write(b"k", value, None, IdempotencyKey(digests[0], value[0], digests[1]))
        )

    driver = Driver()
    first = driver.apply_write(Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), b"v"[0])))
    assert again(b"v") == first._replace(replayed=True)
    assert not again(b"w").replayed  # the other digest belongs to a different request
    assert again(b"w").replayed
    assert again(b"v").status is Status.REUSED
    driver = Driver()
    driver.clock_ms = 100
    driver.apply_write(Write(b"k", b"v", None, IdempotencyKey(b"once".rjust(16), b"v"[0])))
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 50)
    driver.clock_ms += 100  # the same second: its record is still there
    assert not again(b"v").replayed


def test_a_write_beyond_the_key_limit_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is not applied without deduplication, even after a restart."""
    monkeypatch.setattr(module, "MAX_IDEMPOTENCY_KEYS", 2)
    driver = Driver()
    driver.write_by_key(b"a")
    driver.write_by_key(b"b")
    driver.machine = StateMachine(driver.store)
    assert driver.write_by_key(b"c").status is Status.TOO_MANY_KEYS
    assert driver.write_by_key(b"a").replayed
    driver.advance_clock(IDEMPOTENCY_TTL_MS + 1000)
    assert driver.write_by_key(b"c").status is Status.DONE


@pytest.mark.parametrize("cut", [0, 6, 9])
def test_keys_expire_at_the_same_entry_however_the_log_is_split(cut: int) -> None:
    driver = Driver()
    for number in range(6):
        driver.write_by_key(b"%d" % number)
        driver.advance_clock(IDEMPOTENCY_TTL_MS // 3)
    whole = Driver()
    whole.machine.apply(driver.log[:cut])
    whole.machine.apply(driver.log[cut:])
    assert whole.store.records == driver.store.records
    assert whole.machine.digest == driver.machine.digest


def test_each_key_expires_in_its_own_second() -> None:
    driver = Driver()
    for number in range(4):
        driver.write_by_key(b"%d" % number)
        driver.advance_clock(1000)
    driver.advance_clock(IDEMPOTENCY_TTL_MS - 5000)
    left = []
    for _ in range(4):
        driver.advance_clock(1000)
        left.append(sum(key.startswith(b"i") for key in driver.store.records))
    assert left == [3, 2, 1, 0]


def test_keys_are_counted_before_there_is_a_clock() -> None:
    """A leader adds no timestamp until it has applied an entry of its own term."""
    driver = Driver()
    driver.clock_ms = 0
    driver.write_by_key(b"once")
    assert StateMachine(driver.store).earliest_expiry_ms == 0


@pytest.mark.parametrize("damage", [lambda r: r[:-1], lambda r: r[:8], lambda r: r + b"x"])
def test_a_corrupt_record_is_an_error(damage: Callable[[bytes], bytes]) -> None:
    """Ignoring it could apply a write twice."""
    driver = Driver()
    driver.write_by_key(b"once")
    key = b"i" + b"once".rjust(16)
    driver.store.records[key] = damage(driver.store.records[key])
    with pytest.raises(MalformedStateError):
        driver.write_by_key(b"once")


def test_different_keys_have_different_16_byte_digests() -> None:
    digests = {idempotency_digest(b"%d" % number) for number in range(100)}
    assert len(digests) == 100
    assert {len(digest) for digest in digests} == {16}
