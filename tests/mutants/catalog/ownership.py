"""Faults in the ownership of sessions and idempotency keys."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_TESTS = "tests/api/auth/test_ownership.py::"

OWNERSHIP = (
    Mutant(
        "session-owner-ignored",
        "any authenticated user can renew or release another user's lock",
        "api/auth/ownership.py",
        "if known.owner or (by_number and",
        "if (by_number and",
        Tested(_TESTS + "test_only_the_owner_or_an_admin_may_use_a_lease"),
    ),
    Mutant(
        "owner-bypasses-key-permissions",
        "a lease's owner can renew and delete keys that it may not write",
        "api/auth/ownership.py",
        "_has_keys_only_in(self._store, known.id, permissions.writes),",
        "True,",
        Tested(_TESTS + "test_an_owner_needs_write_permission_on_all_keys_of_its_lease"),
    ),
    Mutant(
        "sessions-inherited-by-name",
        "a new user inherits the sessions of a deleted user with the same name",
        "api/auth/user_admin.py",
        "changes | accounts.identity_changes(changes)",
        "changes",
        Tested(_TESTS + "test_a_new_user_does_not_inherit_the_sessions_of_a_deleted_one"),
    ),
    Mutant(
        "write-options-unauthorized",
        "the options of a write, such as its session, are not authorized",
        "api/auth/authorized_requests.py",
        "return request.key.startswith(caller.writes) and (",
        "return request.key.startswith(caller.writes) or (",
        Tested(_TESTS + "test_only_the_owner_or_an_admin_may_use_a_session"),
    ),
    Mutant(
        "session-in-a-nested-transaction",
        "a nested transaction can use any session",
        "api/auth/ownership.py",
        "            return self._check_transaction(operation)\n",
        "            return operation\n",
        Tested(_TESTS + "test_only_the_owner_or_an_admin_may_use_a_lease"),
    ),
    Mutant(
        "lagging-node-misses-session",
        "a lagging node does not find a lease that its user was just granted",
        "api/auth/ownership.py",
        "            self._authorizer.catch_up()  #",
        "            pass  #",
        Tested(_TESTS + "test_a_lagging_node_catches_up_before_it_checks_an_unknown_session"),
    ),
    Mutant(
        "lagging-node-uses-old-lease",
        "a lagging node reports a lease as missing because an earlier one with its number is gone",
        "api/auth/authorized_requests.py",
        "was_stale = check.resolved_locally and",
        "was_stale = False and",
        Tested(_TESTS + "test_a_lagging_node_checks_the_current_owner_of_a_reused_number"),
    ),
    Mutant(
        "unused-lease-number-grants-access",
        "a request for a lease that does not exist yet can use it once another user owns it",
        "api/auth/ownership.py",
        "    return session[:_NUMBER_BYTES] + os.urandom(len(_ANY_TOKEN))",
        "    return session",
        Tested(_TESTS + "test_a_request_cannot_use_a_lease_that_takes_its_number_after_the_check"),
    ),
    Mutant(
        "owner-lost-in-a-restart",
        "sessions lose their owner in a restart or snapshot",
        "fsm/encoding/session_records.py",
        "return Session(ttl_ms, used_ms, used_index, owner, sequence)",
        'return Session(ttl_ms, used_ms, used_index, b"", sequence)',
        Tested("tests/fsm/apply/test_sessions.py::test_a_session_keeps_its_owner"),
    ),
    Mutant(
        "idempotency-keys-shared",
        "a write is mistaken for another user's and is not applied",
        "api/auth/ownership.py",
        "if self._authorizer.access.admits_anonymous\n",
        "if True\n",
        Tested(_TESTS + "test_an_idempotency_key_is_scoped_to_its_user"),
    ),
    Mutant(
        "retry-duplicated-when-auth-is-enabled",
        "a write retried while authorization is being enabled is applied twice",
        "api/auth/ownership.py",
        "IdempotencyKey(digests[0], idempotency.fingerprint, digests[1])",
        "IdempotencyKey(digests[0], idempotency.fingerprint)",
        Tested(_TESTS + "test_a_retry_is_recognized_across_a_change_of_permissive_mode"),
    ),
)
