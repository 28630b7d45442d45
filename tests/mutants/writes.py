"""Faults of writes: done twice, lost, or told wrongly."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

WRITES = (
    Mutant(
        "sync-covers-too-much",
        "a sync counts for what was written while it was under way (trap 4)",
        "replica/replica.py",
        "number, self._syncing = self._syncing, 0",
        "number, self._syncing = self._written, 0",
        Simulated(plans.FALLING, "promised before durable"),
    ),
    Mutant(
        "promises-leave-at-once",
        "what has to wait for the disk is sent with everything else (anchor.raft, duty 3)",
        "replica/replica.py",
        "self._held.append((ready.number, ready.messages_after_persist))",
        "self._host.send(ready.messages_after_persist)",
        Simulated(plans.FALLING, "promised before durable"),
    ),
    Mutant(
        "batch-done-twice",
        "a batch that two leaders were given is applied twice (trap 13)",
        "fsm/apply/batch.py",
        "if seen is not None and number <= seen.number:",
        "if seen is not None and number < 0:",
        Simulated(plans.HANDED_OVER, "not linearizable"),
    ),
    Mutant(
        "doubtful-batch-gathered-again",
        "a batch that an earlier leader may have proposed gets a new number, and is done twice",
        "replica/writes.py",
        "if not batch.in_doubt and self._in_flight",
        "if self._in_flight",
        Simulated(plans.HANDED_OVER, "not linearizable"),
    ),
    Mutant(
        "batch-overtaken",
        "a batch is sent though the one before it could not be, whose number it makes void",
        "node/requests/forwarding.py",
        "                    return\n                part, size_bytes",
        "                part, size_bytes",
        Tested("tests/node/test_forwarding.py::test_no_batch_overtakes_one_that_could_not_be_sent"),
    ),
    Mutant(
        "hidden-write-gathered-again",
        "a write that may be in the snapshot that a node got is done again",
        "replica/writes.py",
        """            for waiter in batch.waiters:
                waiter.resolve(
                    CommitUnknown("this node got a snapshot; whether it has the write is not known")
                )
""",
        "            self._requeue(batch)\n",
        Simulated(replace(plans.LEFT_BEHIND, seed=3), "not linearizable"),
    ),
    Mutant(
        "doubt-is-kept-back",
        "a write that may have been done is answered as one that was not",
        "replica/writes.py",
        "if batch.in_doubt:\n            return CommitUnknown",
        "if not batch.waiters:\n            return CommitUnknown",
        Simulated(plans.HALVED, "not linearizable"),
    ),
    Mutant(
        "two-writes-share-an-index",
        "two writes of one key go into one entry, and have the same ETag",
        "replica/writes.py",
        "or not batch.keys.isdisjoint(keys)",
        "or not batch.keys",
        Simulated(plans.HANDED_OVER, "not linearizable"),
    ),
    Mutant(
        "session-write-done-again",
        "a write of a session that is sent again is done again (thesis §6.3)",
        "fsm/apply/sessions.py",
        "if sequence != session[4] + 1:",
        "if sequence > session[4] + 1:",
        Simulated(plans.IMPATIENT, "not linearizable"),
    ),
    Mutant(
        "key-write-done-again",
        "a write with an idempotency key that is sent again is done again",
        "fsm/apply/idempotency.py",
        "if expires_ms > clock_ms:\n                return replay",
        "if expires_ms > clock_ms + 2 * IDEMPOTENCY_TTL_MS:\n                return replay",
        Simulated(plans.IMPATIENT, "not linearizable"),
    ),
    Mutant(
        "ended-session-writes",
        "a write of a session that has ended is done, perhaps for the second time",
        "fsm/apply/sessions.py",
        "if session is None:\n            return rejection",
        "if session is None:\n            return execute(write, context)\n"
        "        if not session:\n            return rejection",
        Tested(
            "tests/simulation/test_scenarios_once.py::test_write_in_an_expired_session_is_rejected"
        ),
    ),
)
