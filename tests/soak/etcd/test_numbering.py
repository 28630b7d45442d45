"""Converting revisions to ETags leaves unknown values open and never guesses."""

from __future__ import annotations

from tests.linearizability import Kind, Operation, Outcome
from tests.linearizability.requests import delete, get, put, refused
from tests.soak.etcd.numbering import etags_of, with_etags
from tests.soak.following import Following, Scope

ETAGS = {7: 70, 8: 80}


def together(*operations: Operation) -> list[Operation]:
    """Group operations into one transaction."""
    return [each._replace(together="t") for each in operations]


def test_whoever_was_told_both_numbers_of_a_change_knows_the_pair() -> None:
    following = Following("w", Scope("k"), 7)
    following.hear({"revision": 8, "key": "k", "type": "delete"}, 0.0)
    changed = {"key": "k", "type": "put", "value": "1", "create_revision": 9, "version": 1}
    following.hear({"revision": 9, "mod_revision": 9, "mod_index": 90, **changed}, 0.0)
    # from the etcd API
    following.hear({"revision": 10, "mod_revision": 10, **changed, "version": 2}, 0.0)
    history = [
        put(0, "a", 70)._replace(revision=7),
        get(1, "a", 70)._replace(revision=20),
        delete(2)._replace(revision=8),
    ]
    assert etags_of(history, [following]) == {7: 70, 9: 90}


def test_what_is_known_is_said_with_etags() -> None:
    """A condition of 0 (absent) needs no mapping."""
    history = together(put(0, "a", 8, expected=7), put(0, "b", 8, expected=0))
    assert [(each.etag, each.expected) for each in with_etags(history, ETAGS)] == [
        (80, 70),
        (80, 0),
    ]


def test_a_transaction_whose_conditions_nobody_knows_says_what_it_read_and_did() -> None:
    """A failed one may have failed on any of its conditions."""
    done = together(put(0, "a", 8, expected=3), put(0, "b", 8, expected=7))
    assert [each.expected for each in with_etags(done, ETAGS)] == [None, None]
    failed = together(
        refused(put(0, "a", None, expected=3), None),
        refused(put(0, "b", None, expected=7), None),
        get(0, "c", 7),
    )
    (read,) = with_etags(failed, ETAGS)
    assert (read.kind, read.outcome, read.etag) == (Kind.GET, Outcome.DONE, 70)
