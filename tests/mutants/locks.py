"""Faults of locks: two who hold one, or somebody served before his turn."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

LOCKS = (
    Mutant(
        "lock-counted-from-the-answer",
        "a holder counts its time from when it heard that it has it, and all of it",
        "client/core/lock_protocol.py",
        "session.settle(began)",
        "session.settle(clock() + (1 - SAFE_SHARE) * session.ttl_seconds)",
        Simulated(plans.LOCKED, "two hold a lock"),
    ),
    Mutant(
        "grace-outlasts-the-lock",
        "what a lock guards may go on when somebody else has it",
        "client/core/lock_protocol.py",
        "self._left(GRACE_SHARE)",
        "self._left(2 * GRACE_SHARE)",
        Simulated(plans.LOCKED, "two hold a lock"),
    ),
    Mutant(
        "line-in-order-of-keys",
        "who has opened a session first is served first, though another one has the lock",
        "client/core/lock_protocol.py",
        "key=lambda each: each.create_revision",
        "key=lambda each: each.key",
        Simulated(plans.LOCKED, "out of turn"),
    ),
    Mutant(
        "token-of-a-session",
        "the token is not that of the place in line",
        "client/core/lock_protocol.py",
        "self.token = ours[0].create_revision",
        "self.token = line.revision",
        Simulated(plans.LOCKED, "a token that is not of its place"),
    ),
    Mutant(
        "lost-answer-leaves-a-session",
        "who gave up waiting still stands in line, and will have the lock for a while",
        "client/core/lock_protocol.py",
        "        except BaseException:\n            await self.release()\n            raise",
        "        except BaseException:\n            self._session = None\n            raise",
        Simulated(plans.LOCKED, "a session is left behind"),
    ),
    Mutant(
        "lost-with-the-one-before",
        "a lock that is taken again counts as lost if an earlier one was",
        "client/core/lock_protocol.py",
        "self._lost = session",
        "self._lost = self._session",
        Tested(
            "tests/client/test_holding.py::test_a_lock_taken_again_is_not_lost_with_the_one_before"
        ),
    ),
)
