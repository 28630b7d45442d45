"""Faults in the mutual exclusion and fairness of locks and semaphores."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

LOCKS = (
    Mutant(
        "lock-ttl-from-response",
        "a holder counts the full TTL from the response instead of from its request",
        "client/core/lock_protocol.py",
        "budget):\n                session.used_at = budget.started_at",
        "budget):\n                session.used_at = clock() + session.ttl_seconds / 3",
        Tested(
            "tests/client/core/test_lock_protocol.py::"
            "test_a_holder_counts_its_ttl_from_before_the_node_does",
            "received_at",
        ),
    ),
    Mutant(
        "grace-outlasts-the-lock",
        "the guarded work may continue after another client has the lock",
        "client/core/lock_protocol.py",
        "self._seconds_until(GRACE_FRACTION)",
        "self._seconds_until(2 * GRACE_FRACTION)",
        Simulated(plans.LOCK_CONTENTION, "two lock holders"),
    ),
    Mutant(
        "lock-queue-by-key",
        "the lock queue is ordered by key instead of by create revision",
        "node/reads/lock_queues.py",
        "key=lambda each: (arrivals[each].token, each)):\n"
        "            last = next(reversed((self.waiters or self.holders).values()), None)\n"
        "            is_in_order &= last is None or last.token <= arrivals[key].token",
        "key=lambda each: each):",
        Simulated(plans.LOCK_CONTENTION, "lock granted out of order"),
    ),
    Mutant(
        "node-ignores-the-holders-limits",
        "the node admits a waiter although that exceeds a holder's limit",
        "node/reads/lock_queues.py",
        "self._limit(first), *self._holder_limits",
        "self._limit(first)",
        Simulated(plans.SEMAPHORE_CONTENTION, "lock granted out of order"),
    ),
    Mutant(
        "wrong-fencing-token",
        "the fencing token is not the create revision of the lock key",
        "client/core/lock_protocol.py",
        "return session, outcome.revision",
        "return session, outcome.revision + 1",
        Simulated(plans.LOCK_CONTENTION, "token does not match the queue entry"),
    ),
    Mutant(
        "abandoned-waiter-keeps-session",
        "a client that gave up waiting stays queued, and will hold the lock for a while",
        "client/core/lock_protocol.py",
        "        except BaseException:\n            await self.release()\n            raise",
        "        except BaseException:\n            self._session = None\n            raise",
        Simulated(plans.LOCK_CONTENTION, "session leaked"),
    ),
    Mutant(
        "semaphore-slot-outlasts-its-session",
        "a holder keeps working after its slot has gone to another client",
        "client/core/lock_protocol.py",
        "self._seconds_until(GRACE_FRACTION)",
        "self._seconds_until(self._limit * GRACE_FRACTION)",
        Simulated(replace(plans.SEMAPHORE_CONTENTION, seed=3), "more holders than the limit"),
    ),
    Mutant(
        "release-trusts-the-last-renewal",
        "a block whose lock was broken since its last renewal ends normally",
        "client/core/lock_protocol.py",
        "None if await self._is_queued(session, token, seconds) else loss",
        "None if valid_seconds else loss",
        Simulated(plans.LOCK_CONTENTION, "lock lost in silence"),
    ),
    Mutant(
        "reacquired-lock-counts-as-lost",
        "a reacquired lock counts as lost if the previous acquisition was",
        "client/core/lock_protocol.py",
        "self._lost_session = session",
        "self._lost_session = self._session",
        Tested(
            "tests/client/core/test_lock_protocol.py::test_failed_renewal_of_a_released_lock_does_not_affect_the_next_acquisition"
        ),
    ),
    Mutant(
        "logged-loss-counts-as-noticed",
        "a block ends normally after a loss of which only the log knows",
        "client/core/held.py",
        "if self._on_lost is not None:",
        "if True:",
        Tested(
            "tests/cluster/clients/test_lost_locks.py"
            "::test_a_loss_that_was_only_logged_still_raises_at_the_end_of_the_block",
            "DID NOT RAISE",
        ),
    ),
)
