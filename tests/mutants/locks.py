"""Faults in the mutual exclusion and fairness of locks."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

LOCKS = (
    Mutant(
        "lock-ttl-from-response",
        "a holder counts the full TTL from the response instead of from its request",
        "client/core/lock_protocol.py",
        "session.settle(began)",
        "session.settle(clock() + (1 - SAFE_SHARE) * session.ttl_seconds)",
        Simulated(plans.LOCKED, "two hold a lock"),
    ),
    Mutant(
        "grace-outlasts-the-lock",
        "the guarded work may continue after another client has the lock",
        "client/core/lock_protocol.py",
        "self._left(GRACE_SHARE)",
        "self._left(2 * GRACE_SHARE)",
        Simulated(plans.LOCKED, "two hold a lock"),
    ),
    Mutant(
        "lock-queue-by-key",
        "the lock queue is ordered by key instead of by create revision",
        "client/core/lock_protocol.py",
        "key=lambda each: each.create_revision",
        "key=lambda each: each.key",
        Simulated(plans.LOCKED, "out of turn"),
    ),
    Mutant(
        "wrong-fencing-token",
        "the fencing token is not the create revision of the lock key",
        "client/core/lock_protocol.py",
        "self.token = ours[0].create_revision",
        "self.token = line.revision",
        Simulated(plans.LOCKED, "a token that is not of its place"),
    ),
    Mutant(
        "abandoned-waiter-keeps-session",
        "a client that gave up waiting stays queued, and will hold the lock for a while",
        "client/core/lock_protocol.py",
        "        except BaseException:\n            await self.release()\n            raise",
        "        except BaseException:\n            self._session = None\n            raise",
        Simulated(plans.LOCKED, "a session is left behind"),
    ),
    Mutant(
        "reacquired-lock-counts-as-lost",
        "a reacquired lock counts as lost if the previous acquisition was",
        "client/core/lock_protocol.py",
        "self._lost = session",
        "self._lost = self._session",
        Tested(
            "tests/client/test_holding.py::test_a_lock_taken_again_is_not_lost_with_the_one_before"
        ),
    ),
)
