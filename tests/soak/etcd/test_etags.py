"""Converting revisions to ETags leaves unknown values open and never guesses."""

from __future__ import annotations

import pytest

from tests.soak.checks.watch_log import Scope, WatchLog
from tests.soak.etcd.etags import etags_of, with_etags
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.builders import delete, get, put, rejected

pytestmark = pytest.mark.system

ETAGS = {7: 70, 8: 80}


def in_transaction(*operations: Operation) -> list[Operation]:
    """Group operations into one transaction."""
    return [each._replace(transaction="t") for each in operations]


def test_etags_are_learned_from_puts_and_events_but_not_from_reads() -> None:
    log = WatchLog("w", Scope("k"), 7)
    log.receive({"revision": 8, "key": "k", "type": "delete"}, 0.0)
    changed = {"key": "k", "type": "put", "value": "1", "create_revision": 9, "version": 1}
    log.receive({"revision": 9, "mod_revision": 9, "mod_index": 90, **changed}, 0.0)
    # from the etcd API
    log.receive({"revision": 10, "mod_revision": 10, **changed, "version": 2}, 0.0)
    history = [
        put(0, "a", 70)._replace(revision=7),
        get(1, "a", 70)._replace(revision=20),
        delete(2)._replace(revision=8),
    ]
    assert etags_of(history, [log]) == {7: 70, 9: 90}


def test_known_revisions_are_converted_to_etags() -> None:
    """A condition of 0 (absent) needs no mapping."""
    history = in_transaction(put(0, "a", 8, expected=7), put(0, "b", 8, expected=0))
    assert [(each.etag, each.expected) for each in with_etags(history, ETAGS)] == [
        (80, 70),
        (80, 0),
    ]


def test_transaction_with_an_unknown_condition_keeps_only_its_reads_and_writes() -> None:
    """A failed one may have failed on any of its conditions."""
    done = in_transaction(put(0, "a", 8, expected=3), put(0, "b", 8, expected=7))
    assert [each.expected for each in with_etags(done, ETAGS)] == [None, None]
    failed = in_transaction(
        rejected(put(0, "a", None, expected=3), None),
        rejected(put(0, "b", None, expected=7), None),
        get(0, "c", 7),
    )
    (read,) = with_etags(failed, ETAGS)
    assert (read.kind, read.outcome, read.etag) == (Kind.GET, Outcome.DONE, 70)
