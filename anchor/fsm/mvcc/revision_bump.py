"""Revisions that nobody has seen: where a state goes on that may not be the newest there was.

A watch comes back with the last revision it knows. If the cluster has gone back in time meanwhile,
with a backup or with what one member had, that number must name nothing else there, and be lower
than all to come: then the watch is told that it has missed something, instead of missing it. What
the state itself has is no help. The cluster it was taken from has gone on, and so has each that was
made of the same backup before.

The clock is what all of them have in common. Such a state goes on from the microseconds since 2020,
and whoever brings it back writes that number into the log, for all members to take.

- No cluster makes a million changes a second for long, so none gets to where a later one begins: of
  however many backups and by whatever version either was made.
- A random number would be unseen as well, but half the time lower. Then a watch would wait for a
  revision that is years away, and say nothing.
- A clock that is behind the state itself, or in another age, is wrong. Then revisions go on a
  thousand million higher: more changes than anybody makes between a backup and the day on which it
  is needed. Only the same backup restored twice by such clocks may have a number twice.
- They stay below 2**53, up to which JavaScript and jq know whole numbers, for two centuries.

A cluster that spoke an older protocol has no revisions, and begins to count once all members know
of them. It does not know what it was made of, so it too begins where the clock says, unless nothing
was ever written to it: a new one begins with 1.
"""

from __future__ import annotations

LEAP = 1_000_000_000

_2020 = 1_577_836_800  # in seconds since 1970
_LAST = 2**52  # in the year 2162


def revision_by_clock(unix_seconds: float) -> int:
    """Give the revision of a moment, at least 1."""
    return max(1, int((unix_seconds - _2020) * 1_000_000))


def unseen_revision(known: int, by_clock: int) -> int:
    """Give one that nobody has seen; ``known`` is the highest that the state has."""
    return by_clock if known < by_clock < _LAST else known + LEAP
