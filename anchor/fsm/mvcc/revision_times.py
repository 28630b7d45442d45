"""Finds the revision that was current at a given time.

Each history record names the revision after which its run began
(:mod:`anchor.fsm.mvcc.clock_runs`), so two seeks lead from one run to the one before. A record also
has the time of the revision before it, and the applied state has that of the current revision. The
oldest readable revision therefore has a time even if its own record is gone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.fsm.encoding.records import APPLIED_KEY, HISTORY_PREFIX, decode_applied
from anchor.fsm.mvcc.clock_runs import Run, find_run, oldest_time, to_ms
from anchor.fsm.mvcc.records import (
    RecordTimes,
    decode_history_header,
    history_key,
    last_revision_of,
    times_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.fsm.encoding.records import AppliedState
    from anchor.fsm.mvcc.revocations import ReadableStore


class _Record(NamedTuple):
    first: int
    last: int
    times: RecordTimes


class _Span(NamedTuple):
    """A run and its readable revisions. The state at ``run.first_us`` is at least ``first``."""

    run: Run
    first: int
    last: int


class RevisionTimes:
    """The times of a store's readable revisions. The store must not change while this is used.

    Times from ``oldest_ms`` to ``newest_ms`` have a revision. ``oldest_ms`` is None if no revision
    has a time yet.
    """

    def __init__(
        self,
        store: ReadableStore,
        now_ms: float,
        *,
        pause: Callable[[], object] = int,
        leader_now_ms: float | None = None,
    ) -> None:
        """``now_ms`` is this host's time, and ``leader_now_ms`` the leader's if it may differ.

        ``pause`` is called before each read of the store, and may yield.
        """
        self._store, self._pause = store, pause
        self._leader_now_us = round(1000 * (now_ms if leader_now_ms is None else leader_now_ms))
        record = store.get(APPLIED_KEY)
        applied = None if record is None else decode_applied(record)
        self._spans = [*self._read_spans(applied)][::-1] if applied and applied.time_us else []
        self._runs = [span.run for span in self._spans]
        self.oldest_ms = to_ms(oldest_time(self._runs)) if self._runs else None
        self.newest_ms = max(int(now_ms), to_ms(self._runs[-1].last_us) if self._runs else 0)

    def revision_at(self, time_ms: float) -> int | None:
        """Return the revision at a Unix time, or None if the history does not reach back to it."""
        time_us = round(1000 * time_ms)
        position = find_run(self._runs, time_us, self._leader_now_us)
        if position is None:
            return None
        run, low, high = self._spans[position]
        if time_us >= run.last_us:
            return high
        while low < high:  # ``low`` is not later than the time, and ``high + 1`` is
            record = self._record_of((low + high + 1) // 2)
            if record.times.time_us <= time_us:
                low = record.last
            else:
                high = record.first - 1
        return low

    def _read_spans(self, applied: AppliedState) -> Iterator[_Span]:
        """Yield the runs that have readable revisions, newest first."""
        oldest, last = max(applied.compacted, applied.trimmed), applied.revision
        last_us, run_after = applied.time_us, applied.run_after
        while last > oldest and last > run_after:
            record = self._record_of(max(run_after, oldest) + 1)
            time_us, previous_us, _ = record.times
            if record.first <= oldest:
                yield _Span(Run(time_us, last_us), oldest, last)
                return
            if run_after < record.first - 1:  # the revision before belongs to the run too
                yield _Span(Run(previous_us, last_us), record.first - 1, last)
                return
            yield _Span(Run(time_us, last_us), record.first, last)
            last, last_us = run_after, previous_us
            if last > oldest:
                run_after = self._record_of(last).times.run_after
        yield _Span(Run(last_us, last_us), last, last)

    def _record_of(self, revision: int) -> _Record:
        self._pause()
        key, record = next(self._store.iterate(HISTORY_PREFIX, history_key(revision)))
        first = decode_history_header(record).first_revision
        last = last_revision_of(key)
        return _Record(first, last, times_of(record) or RecordTimes(0, 0, run_after=last))
