"""The cost of listing locks."""

from __future__ import annotations

from anchor.fsm import Lifetime, ListQuery, Status, Write, list_locks, session_id
from tests.fsm.history import TOKEN, History


def test_one_look_at_each_session_finds_all_locks() -> None:
    """Other keys, attached or not, cost nothing.

    etcd clients write the session number without leading zeros.
    """
    history = History(has_revisions=True)
    numbers = [history.open() for _ in range(3)]
    for key in range(100):
        assert history.write_once(Write(b"plain/%d" % key, b"")).status is Status.DONE
    for number, count, place in zip(numbers, (100, 1, 1), (b"%x", b"%016x", b"%x"), strict=True):
        for key in range(count):
            name = b"nightly/" + place % number if count == 1 else b"workers/%d" % key
            ends = Lifetime(session=session_id(number, TOKEN))
            assert history.write_once(Write(name, b"", lifetime=ends)).status is Status.DONE
    found = list(list_locks(history.store, ListQuery()))
    (lock,) = filter(None, found)
    assert (lock.name, len(lock.queue)) == (b"nightly", 2)
    assert len(found) == 3 + 2 + 1  # sessions, queue entries, locks
