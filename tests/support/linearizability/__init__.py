"""Checks whether a recorded history is linearizable.

::

    for violation in check(history):  # tests.support.linearizability.checker
        print(violation)

Or, for a file written by ``recording.write_history``::

    python -m tests.support.linearizability FILE

``check`` checks each key separately. If responses include revisions, ``revisions.check_revisions``
checks all keys together, which covers transactions.

A history is a list of :class:`Operation`: the clients' requests, their times and their results. A
recorder must follow these rules, or the checker may not finish in time:

1. All clients use the same clock, and ``began < ended``.
2. No two writes put the same value.
3. A client has one operation in flight at a time. After a write of unknown outcome, it continues
   under a new name.
4. Keys are initially absent, with at most 500 operations and 10 concurrent clients each.
5. Requests that certainly had no effect and returned nothing (a read that timed out, a write
   rejected with ``no_leader``) are omitted. If in doubt, a write is UNKNOWN.
6. A condition expects 0 or an ETag that some response in the history returned. A write that
   succeeds on any other ETag counts as a violation, not as a lucky guess.
"""

from __future__ import annotations

from tests.support.linearizability.history import Kind, Operation, Outcome

__all__ = ["Kind", "Operation", "Outcome"]
