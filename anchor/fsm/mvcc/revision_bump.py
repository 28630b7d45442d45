"""Chooses an unused revision for a cluster whose state may have been rolled back.

A watch resumes from the last revision it saw. If the cluster was restored from a backup or
recovered from one member meanwhile, that revision must not name a different change, and must be
lower than all new ones. The watch then gets a compaction error instead of silently missing changes.
The restored state cannot supply such a revision, because the original cluster, and any earlier
restore of the same backup, has continued past it.

All of those clusters share wall-clock time. A restored cluster therefore continues at 100,000
times the seconds since 2020, which the restoring process writes into the log for all members.

- No cluster sustains 100,000 changes per second, so none reaches the starting revision of a later
  one, whichever backups they came from.
- Releases up to 0.6.0 counted microseconds (:mod:`anchor.conventions.revisions`). Data that is
  known to have had such long revisions keeps that scale. Only the proposer chooses the scale, so
  members of all releases apply the same revision.
- A random number would also be unused, but would be lower half of the time. A watch would then wait
  silently for a revision that is years away.
- A clock that is behind the state's own revision, or beyond its scale, is wrong. The revision
  then increases by one billion, more than the changes between a backup and its restore. Even a
  wrong clock advances, so it adds up to another billion, which separates two restores of a backup.
- Even long revisions stay below 2**53, the limit of exact integers in JavaScript and jq.

A cluster upgraded from an older protocol enables revisions with its first new entry. It cannot
know whether it was ever restored, so it also starts from the clock. Only a cluster without any
writes starts at 1.

Log indexes do not jump, so they repeat after a restore, and must not identify anything to a client.
Since protocol 7, the ``mod_index`` of a write, which is its ETag, therefore follows the revision
once that has jumped. The node that opens a session draws its number (:mod:`anchor.api.sessions`).
"""

from __future__ import annotations

from anchor.conventions.revisions import FIRST_LONG_REVISION, is_long, revision_by_clock

FALLBACK_BUMP = 1_000_000_000
"""The step for a wrong clock. No restored cluster has a lower revision."""

_MAX_CLOCK_REVISION = 2**52  # a long revision of the year 2162
_FALLBACK_PER_SECOND = 10_000  # which wraps around after 28 hours


def unused_revision(known: int, by_clock: int) -> int:
    """Return the revision to apply, as every release does. ``known`` is the state's highest."""
    return by_clock if known < by_clock < _MAX_CLOCK_REVISION else known + FALLBACK_BUMP


def revision_after_restore(known: int, unix_seconds: float) -> int:
    """Return the revision to propose. ``known`` is the highest that is known to have been used."""
    by_clock = revision_by_clock(unix_seconds, known)
    end_of_scale = _MAX_CLOCK_REVISION if is_long(known) else FIRST_LONG_REVISION
    if max(known, FALLBACK_BUMP) < by_clock < end_of_scale:
        return by_clock
    return known + FALLBACK_BUMP + int(unix_seconds * _FALLBACK_PER_SECOND) % FALLBACK_BUMP


def is_from_long_history(revision: int, current: int) -> bool:
    """Return whether a client has a revision of 15 digits, which this cluster is far from reaching.

    A backup file does not show that an earlier release has restored it too. A watch from that
    history must fail as compacted, or it would wait forever.
    """
    has_15_digits = FIRST_LONG_REVISION < revision < 10 * FIRST_LONG_REVISION
    return has_15_digits and not is_long(current + FALLBACK_BUMP)


def may_be_restored(revision: int) -> bool:
    """Return whether a cluster at this revision may have continued from an older state."""
    return revision >= FALLBACK_BUMP


def unused_mod_index(index: int, revision: int) -> int:
    """Return the ``mod_index`` for the writes of the entry at ``index``, after ``revision``."""
    return max(index, revision + 1) if may_be_restored(revision) else index
