"""The incremental lock queue against the rule by which ``GET /locks`` lists holders."""

from hypothesis import given, settings
from hypothesis import strategies as st

from anchor.fsm import Expiry, Lock, LockQueueEntry
from anchor.fsm.encoding.records import (
    FORMAT_WITH_REVISIONS,
    pack_header_with_revisions,
    with_expiry,
)
from anchor.node.reads.lock_queues import LockQueue
from tests.support.scale import scaled

SESSIONS = [number.to_bytes(8, "big") + bytes(8) for number in range(1, 7)]
ACTIONS = st.tuples(
    st.sampled_from(["join", "join", "leave", "rewrite", "detach", "drop limit", "other"]),
    st.sampled_from(SESSIONS),
    st.integers(1, 4),
)


def record(created, session):
    """Return the header of a record, which is all that the queue reads."""
    header = pack_header_with_revisions(FORMAT_WITH_REVISIONS, 1, 1, 1, created, created)
    return with_expiry(header, Expiry(session=session)) if session else header


def expected_queue(state):
    entries = []
    for session in SESSIONS:
        key = b"l/" + session[:8].hex().encode()
        limits = [int(each[-1:]) for each in state if each.startswith(key + b".limit=")]
        if key in state and state[key][1]:
            entries.append(
                LockQueueEntry(key, b"", state[key][0], Expiry(), min(limits, default=1))
            )
    lock = Lock(b"l", sorted(entries, key=lambda each: (each.token, each.key)))
    keys = [each.key for each in lock.queue]
    return keys[: lock.holder_count], keys[lock.holder_count :]


def act(state, revision, action, session, limit):
    key = b"l/" + session[:8].hex().encode()
    limit_keys = [each for each in state if each.startswith(key + b".")]
    if action == "join" and key not in state and not limit_keys:
        state[key] = revision, session
        if limit > 1:
            state[b"%b.limit=%d" % (key, limit)] = revision, session
    elif action in {"leave", "drop limit"}:
        for each in limit_keys + [key] * (action == "leave"):
            state.pop(each, None)
    elif action in {"rewrite", "detach"} and key in state:
        state[key] = state[key][0], session if action == "rewrite" else b""
    elif action == "other":
        state[b"l/nested/" + key] = state[b"l/ab"] = revision, session


@settings(max_examples=scaled(150), deadline=None)
@given(st.lists(st.lists(ACTIONS, min_size=1, max_size=2), max_size=25))
def test_holders_follow_the_rule_and_every_change_is_reported(revisions):
    queue, state = LockQueue(b"l/"), {}
    for revision, actions in enumerate(revisions, 2):
        before, (_, was_waiting) = dict(state), expected_queue(state)
        for action in actions:
            act(state, revision, *action)
        changed = queue.apply(
            (key, *((key in each and record(*each[key])) or None for each in (state, before)))
            for key in sorted(state.keys() | before.keys())
            if state.get(key) != before.get(key)
        )
        holders, waiters = expected_queue(state)
        assert (list(queue.holders), list(queue.waiters)) == (holders, waiters)
        assert set(was_waiting) - set(waiters) <= set(changed)
