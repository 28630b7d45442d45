"""Listing locks: who holds them, and what it costs."""

from __future__ import annotations

from anchor.fsm import Lifetime, ListQuery, Status, Write, list_locks, session_id
from tests.support.fsm.driver import TOKEN, Driver


def test_holders_are_the_head_of_the_queue_within_every_holders_limit() -> None:
    for limits, holder_count in (((3, 3), 2), ((2, 9, 9), 2), ((9, 9, 2), 2), ((1, 9), 1)):
        driver = Driver(has_revisions=True)
        for limit in limits:
            number = driver.open()
            lifetime = Lifetime(session=session_id(number, TOKEN))
            for suffix in (b"", b".limit=%d" % limit if limit > 1 else b".other"):
                driver.apply_write(Write(b"n/%016x%b" % (number, suffix), b"", lifetime=lifetime))
        (lock,) = filter(None, list_locks(driver.store, ListQuery()))
        assert tuple(entry.limit for entry in lock.queue) == limits
        assert lock.holder_count == holder_count


def test_listing_locks_reads_one_key_per_session() -> None:
    """Other keys, attached or not, cost nothing.

    etcd clients write the session number without leading zeros.
    """
    driver = Driver(has_revisions=True)
    numbers = [driver.open() for _ in range(3)]
    for key in range(100):
        assert driver.apply_write(Write(b"plain/%d" % key, b"")).status is Status.DONE
    for number, count, suffix in zip(numbers, (100, 1, 1), (b"%x", b"%016x", b"%x"), strict=True):
        for key in range(count):
            name = b"nightly/" + suffix % number if count == 1 else b"workers/%d" % key
            lifetime = Lifetime(session=session_id(number, TOKEN))
            assert driver.apply_write(Write(name, b"", lifetime=lifetime)).status is Status.DONE
    found = list(list_locks(driver.store, ListQuery()))
    (lock,) = filter(None, found)
    assert (lock.name, len(lock.queue)) == (b"nightly", 2)
    assert len(found) == 3 + 2 + 1  # sessions, queue entries, locks


def test_a_prefix_selects_names_and_ranges_must_have_all_keys_of_a_lock() -> None:
    driver = Driver(has_revisions=True)
    for name in (b"a", b"a/b", b"ab"):
        number = driver.open()
        lifetime = Lifetime(session=session_id(number, TOKEN))
        driver.apply_write(Write(b"%b/%016x" % (name, number), b"", lifetime=lifetime))
    for query, names in {
        ListQuery(b"a/"): [b"a/b"],
        ListQuery(within=((b"a/", b"a0"),)): [b"a", b"a/b"],
        ListQuery(within=((b"a/", b"a/c"), (b"ab/", None))): [b"a/b", b"ab"],
        ListQuery(within=((b"a/0", b"a/b"),)): [],
        ListQuery(within=()): [],
    }.items():
        assert [lock.name for lock in filter(None, list_locks(driver.store, query))] == names
