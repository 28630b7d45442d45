"""Faults in how scheduled times are claimed."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated

TICKS = (
    Mutant(
        "tick-claimed-unconditionally",
        "a claim overwrites the record even if another process claimed the time after the read",
        "client/ticks/protocol.py",
        "txn([key.mod_revision == mod_revision], [put])",
        "txn([], [put])",
        Simulated(plans.SHARED_SCHEDULE, "time claimed twice"),
    ),
    Mutant(
        "tick-claim-of-any-owner",
        "a process takes another's claim of the same time for its own",
        "client/ticks/protocol.py",
        "(record.time_ms, record.owner) == (pending.time_ms, owner)",
        "record.time_ms == pending.time_ms",
        Simulated(plans.SHARED_SCHEDULE, "time claimed twice"),
    ),
    Mutant(
        "future-tick-blocks-the-schedule",
        "a claim from a clock that is a year ahead stops all other processes",
        "conventions/jobs.py",
        "if time_ms <= last and first <= horizon]",
        "if time_ms <= last]",
        Simulated(plans.SHARED_SCHEDULE, "no convergence after healing"),
    ),
)
