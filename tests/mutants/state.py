"""Faults of the state machine: members that make something else of the same log."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

STATE = (
    Mutant(
        "index-apart-from-data",
        "what a batch changes and how far the log is applied are two writes (trap 16)",
        "fsm/machine.py",
        "self._store.write({**changes, **self._sessions.changes(), **applied_record})",
        "self._store.write({**changes, **self._sessions.changes()})\n"
        "        self._store.write(applied_record)",
        Simulated(plans.FALLING, "state machines differ"),
    ),
    Mutant(
        "condition-judged-early",
        "a condition is judged by the state before the entries that are applied with it",
        "fsm/apply/kv.py",
        "if stored_key in self.changes:\n            return self.changes[stored_key]",
        "if not stored_key:\n            return self.changes[stored_key]",
        Simulated(plans.FALLING, "state machines differ"),
    ),
    Mutant(
        "prepared-for-good",
        "what a leader prepared and nobody committed stays in its sessions",
        "fsm/machine.py",
        "            self._prepared = None\n            self._sessions.undo()",
        "            self._prepared = None",
        Simulated(plans.DEPOSED, "state machines differ"),
    ),
    Mutant(
        "batches-forgotten",
        "a snapshot, or a restart, loses which batches were applied (trap 13)",
        "fsm/machine.py",
        "self._origins = _load_origins(store)",
        "self._origins = {}",
        Simulated(plans.HANDED_OVER, "state machines differ"),
    ),
    Mutant(
        "sessions-forgotten",
        "a snapshot, or a restart, loses the sessions (thesis §6.3)",
        "fsm/machine.py",
        "Sessions(store.iterate(records.SESSION_PREFIX), ",
        "Sessions((), ",
        Simulated(plans.FALLING, "state machines differ"),
    ),
    Mutant(
        "configuration-forgotten",
        "a snapshot says who belonged when the cluster was founded (trap 10)",
        "fsm/apply/batch.py",
        "        if self.configuration is not None:\n            self._changes",
        "        if self.configuration is not None and self.configuration[0] == 1:\n"
        "            self._changes",
        Simulated(plans.REJOINING, "not the newest configuration"),
    ),
    Mutant(
        "clock-of-the-host",
        "sessions end by each host's own clock (trap 14)",
        "replica/replica.py",
        "        self.writes.expire(now, self._leader_known)\n",
        "        self.writes.expire(now, self._leader_known)\n"
        "        known = self.machine._applied\n"
        "        self.machine._applied = known._replace(clock_ms=int(now * 1000))\n",
        Simulated(plans.FALLING, "state machines differ"),
    ),
    Mutant(
        "clock-goes-back",
        "the time of a new leader may be before that of the last one",
        "fsm/apply/batch.py",
        "self._clock_ms = max(previous_ms, clock_ms)",
        "self._clock_ms = clock_ms",
        Tested("tests/fsm/test_sessions.py::test_the_clock_never_goes_back"),
    ),
    Mutant(
        "keys-end-while-nobody-leads",
        "a new leader gives keys no more than what is left of their time",
        "fsm/apply/expiry.py",
        "expires_at_ms = context.grace.expiry_ms(expiry.since_ms, expiry.ttl_ms)",
        "expires_at_ms = expiry.since_ms + expiry.ttl_ms",
        Tested(
            "tests/fsm/test_ending.py::test_a_new_leader_gives_each_key_its_whole_time_again",
        ),
    ),
    Mutant(
        "digest-of-the-log-alone",
        "members that make different things of the same entry have the same digest",
        "fsm/apply/batch.py",
        'content = b"".join((head, entry.payload, *trace))',
        'content = b"".join((head, entry.payload))',
        Tested("tests/fsm/test_machine.py::test_the_digest_tells_what_an_entry_found"),
    ),
    Mutant(
        "minority-stops-majority",
        "a member stops because its digest is not that of any other one",
        "node/membership/corruption_check.py",
        "return digest if count > voters // 2 else None",
        "return digest",
        Tested(
            "tests/node/monitoring/test_digests.py::test_two_of_three_that_disagree_are_no_majority"
        ),
    ),
    Mutant(
        "two-leases-of-one-number",
        "a place in the log gives a session the number that a client has chosen for another",
        "fsm/apply/sessions.py",
        "while self.id_of(number) is not None:",
        "while not number:",
        Tested("tests/fsm/test_lease_numbers.py::test_no_two_sessions_have_the_same_number"),
    ),
    Mutant(
        "undone-leases-keep-their-numbers",
        "a member that worked out what was never committed finds other leases than the others",
        "fsm/apply/sessions.py",
        "for full_id in changed - self._by_id.keys():",
        "for full_id in ():",
        Tested(
            "tests/fsm/test_lease_numbers.py"
            "::test_what_was_prepared_and_undone_leaves_the_numbers_as_they_were"
        ),
    ),
)
