"""Chooses an unused revision for a cluster whose state may have been rolled back.

A watch resumes from the last revision it saw. If the cluster was restored from a backup or
recovered from one member meanwhile, that revision must not name a different change, and must be
lower than all new ones. The watch then gets a compaction error instead of silently missing changes.
The restored state cannot supply such a revision, because the original cluster, and any earlier
restore of the same backup, has continued past it.

All of those clusters share wall-clock time. A restored cluster therefore continues at the number of
microseconds since 2020, which the restoring process writes into the log for all members.

- No cluster sustains a million changes per second, so none reaches the starting revision of a later
  one, whichever backups and versions they came from.
- A random number would also be unused, but would be lower half of the time. A watch would then wait
  silently for a revision that is years away.
- A clock that is behind the state's own revision, or absurdly far ahead, is wrong. The revision
  then increases by one billion, more than the changes between a backup and its restore. Revisions
  can repeat only if the same backup is restored twice with such clocks.
- Revisions stay below 2**53, the limit of exact integers in JavaScript and jq, for two centuries.

A cluster upgraded from an older protocol enables revisions once all members support them. It cannot
know whether it was ever restored, so it also starts from the clock. Only a cluster without any
writes starts at 1.
"""

from __future__ import annotations

FALLBACK_BUMP = 1_000_000_000

_2020 = 1_577_836_800  # in seconds since 1970
_MAX_CLOCK_REVISION = 2**52  # in the year 2162


def revision_by_clock(unix_seconds: float) -> int:
    """Return the revision for a wall-clock time, at least 1."""
    return max(1, int((unix_seconds - _2020) * 1_000_000))


def unused_revision(known: int, by_clock: int) -> int:
    """Return an unused revision. ``known`` is the highest revision in the state."""
    return by_clock if known < by_clock < _MAX_CLOCK_REVISION else known + FALLBACK_BUMP
