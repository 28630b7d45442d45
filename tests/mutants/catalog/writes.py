"""Faults that duplicate, lose or misreport writes."""

from __future__ import annotations

from dataclasses import replace

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

WRITES = (
    Mutant(
        "sync-covers-too-much",
        "a sync counts for data written while it was running (pitfall 4)",
        "replica/replica.py",
        "number, self._syncing = self._syncing, 0",
        "number, self._syncing = self._written, 0",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "messages-sent-before-persist",
        "messages_after_persist are sent immediately (anchor.raft, duty 3)",
        "replica/replica.py",
        "self._held.append((ready.number, ready.messages_after_persist))",
        "self._host.send(ready.messages_after_persist)",
        Simulated(plans.CRASHING_LEADERS, "sent before durable"),
    ),
    Mutant(
        "batch-applied-twice",
        "a batch that was sent to two leaders is applied twice (pitfall 13)",
        "fsm/apply/batch.py",
        "if seen is not None and number <= seen.number:",
        "if seen is not None and number < 0:",
        Simulated(plans.TRANSFERS, "not linearizable"),
    ),
    Mutant(
        "uncertain-batch-renumbered",
        "a batch that an earlier leader may have proposed gets a new number and is applied twice",
        "replica/writes.py",
        "if not batch.in_doubt and self._in_flight",
        "if self._in_flight",
        Simulated(plans.TRANSFERS, "not linearizable"),
    ),
    Mutant(
        "batch-overtaken",
        "a batch is sent although the previous one was not, which voids that one's number",
        "node/requests/forwarding.py",
        "                    return\n                part, size_bytes",
        "                part, size_bytes",
        Tested(
            "tests/node/requests/test_forwarding.py::test_no_batch_overtakes_one_that_could_not_be_sent"
        ),
    ),
    Mutant(
        "write-in-snapshot-retried",
        "a write that may be in a received snapshot is applied again",
        "replica/writes.py",
        '        self.abandon(covered, "this node installed a snapshot")\n',
        "        for batch in covered:\n"
        "            del self._in_flight[batch.number]\n"
        "            self._leave_round(batch)\n"
        "            self._requeue(batch)\n",
        Simulated(replace(plans.LAGGING_FOLLOWERS, seed=3), "not linearizable"),
    ),
    Mutant(
        "uncertain-write-reported-as-failed",
        "a write that may have been applied is reported as failed",
        "replica/writes.py",
        "if batch.in_doubt:\n            return CommitUnknown",
        "if not batch.waiters:\n            return CommitUnknown",
        Simulated(plans.NO_QUORUM, "not linearizable"),
    ),
    Mutant(
        "two-writes-share-an-index",
        "two writes of one key go into one entry and get the same ETag",
        "replica/writes.py",
        "or not batch.keys.isdisjoint(keys)",
        "or not batch.keys",
        Simulated(plans.TRANSFERS, "not linearizable"),
    ),
    Mutant(
        "session-retry-applied",
        "a retried write in a session is applied again (thesis §6.3)",
        "fsm/apply/sessions.py",
        "if sequence != session[SEQUENCE] + 1:",
        "if sequence > session[SEQUENCE] + 1:",
        Simulated(plans.RETRIES, "not linearizable"),
    ),
    Mutant(
        "idempotent-retry-applied",
        "a retried write with an idempotency key is applied again",
        "fsm/apply/idempotency.py",
        "if expires_ms > clock_ms:\n                return replay",
        "if expires_ms > clock_ms + 2 * IDEMPOTENCY_TTL_MS:\n                return replay",
        Simulated(plans.RETRIES, "not linearizable"),
    ),
    Mutant(
        "expired-session-writes",
        "a write in an expired session is applied, perhaps for the second time",
        "fsm/apply/sessions.py",
        "if session is None:\n            return rejection",
        "if session is None:\n            return execute(write, context)\n"
        "        if not session:\n            return rejection",
        Tested(
            "tests/simulation/scenarios/test_exactly_once.py::test_write_in_an_expired_session_is_rejected"
        ),
    ),
    Mutant(
        "overwritten-renewal-acknowledged",
        "a deposed leader acknowledges a renewal when it applies another entry at that index",
        "node/requests/renewals.py",
        " or raft.role is not Role.LEADER or raft.term != self._term:",
        ":",
        Tested(
            "tests/simulation/scenarios/test_renewals.py"
            "::test_renewal_that_a_new_leader_overwrites_is_sent_again",
            "uncommitted renewal acknowledged",
        ),
    ),
    Mutant(
        "gathered-renewals-dropped",
        "a leader drops the followers' renewals that have waited for its own",
        "node/requests/renewals.py",
        "        for propose in forwarded:\n            propose()\n",
        "",
        Tested(
            "tests/simulation/scenarios/test_renewals.py"
            "::test_periodic_renewals_of_all_members_share_a_round"
        ),
    ),
    Mutant(
        "renewal-confirmed-in-a-later-term",
        "a leader that is elected again confirms a renewal that another leader has overwritten",
        "node/requests/renewals.py",
        " or raft.term != self._term:",
        ":",
        Tested(
            "tests/node/requests/test_renewals.py"
            "::test_a_leader_that_is_elected_again_does_not_confirm_a_renewal_that_was_overwritten",
            "an overwritten renewal is confirmed",
        ),
    ),
    Mutant(
        "only-first-group-checked-for-secrets",
        "a large import replaces a secret with plain text",
        "cli/remote/secrets.py",
        "raise plain_text_error(plan, found[0])\n",
        "raise plain_text_error(plan, found[0])\n        return\n",
        Tested(
            "tests/cli/remote/test_secrets.py"
            "::test_an_import_stops_at_a_secret_after_many_new_keys[a checked group]"
        ),
    ),
)
