"""Applies the revocation of a lease, purges its keys, and reads the resulting changes."""

from anchor.fsm import LIMITS_GRACE_SUFFIX, Lifetime, RevokedChanges, session_id
from anchor.raft.entry import Entry
from tests.support.fsm.entries import entry_of

KEYS = [b"%c%d" % (letter, number) for letter in b"ab" for number in range(6)]
LEASE = Lifetime(session=session_id(1))


def entry(index, *commands, clock_ms=1, suffix=LIMITS_GRACE_SUFFIX):
    plain = entry_of(index, *commands, clock_ms=clock_ms, has_revisions=True)
    return Entry(index, plain.term, plain.kind, plain.payload + suffix)


def apply_all(machine, entries):
    outcomes = []
    while len(outcomes) < len(entries):
        outcomes += machine.apply(entries[len(outcomes) :])
    return [outcome.results for outcome in outcomes]


def purge_all(machine):
    while machine.purge():
        pass
    machine.flush()


def changes_after(machine, revision):
    found = []
    for _, changes in machine.changes_after(revision, (b"", None)):
        if isinstance(changes, RevokedChanges):
            start = b""
            while page := changes.page(b"k", start):
                found += page
                start = page[-1][1] + b"\0"
        else:
            found += changes
    # A new value that is read from the history may have been marked as expired since.
    return [(at, key, after and after[1:], before) for at, key, after, before in found]
