"""Faults in authorization."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

AUTHORIZATION = (
    Mutant(
        "range-exceeds-permission",
        "a user who may read some keys can list the keys after them",
        "security/permissions.py",
        "(end is not None and end <= last)",
        "end is not None",
        Tested(
            "tests/security/test_permissions.py::test_a_prefix_range_contains_exactly_the_keys_with_that_prefix",
        ),
    ),
    Mutant(
        "token-prefix-match",
        "a token can be guessed piece by piece",
        "security/access_policy.py",
        "token = accounts.tokens.get(caller.token_hash)",
        "caller.token_hash = next((h for h in accounts.tokens if h[0] == caller.token_hash[0]), "
        "caller.token_hash); token = accounts.tokens.get(caller.token_hash)",
        Tested("tests/security/test_access_policy.py::test_only_the_exact_token_authenticates"),
    ),
    Mutant(
        "origin-prefix-match",
        "https://tools.example.evil gets the access of https://tools.example",
        "api/http/origin_policy.py",
        'if environ.get("HTTP_ORIGIN") in self._origins:',
        'if environ.get("HTTP_ORIGIN", "-").startswith(tuple(self._origins)):',
        Tested(
            "tests/api/http/test_origin_policy.py::test_cross_site_requests_are_rejected_without_effect"
        ),
    ),
    Mutant(
        "fast-path-ignores-origin",
        "any web page can write to a node that the browser reaches",
        "api/http/fast_parser.py",
        'b"origin": _UNSUPPORTED,',
        "",
        Tested(
            "tests/api/http/test_origin_policy.py::test_no_request_path_bypasses_the_origin_check"
        ),
    ),
    Mutant(
        "unlisted-route-allowed",
        "a route without an access rule is open to everyone",
        "api/auth/authorizer.py",
        "        if requirement is None:\n            raise Forbidden",
        "        if requirement is None:\n            return\n            raise Forbidden",
        Tested("tests/api/auth/test_routes.py::test_every_route_has_a_requirement"),
    ),
    Mutant(
        "route-without-a-rule",
        "a new route has no access rule",
        "api/routes.py",
        'Route("GET", "/version",',
        'Route("GET", "/new", None, get_version), Route("GET", "/version",',
        Tested("tests/api/auth/test_routes.py::test_every_route_has_a_requirement"),
    ),
    Mutant(
        "method-without-a-rule",
        "a new HTTP method on keys has no access rule",
        "api/kv/single_key.py",
        'METHODS = "GET, HEAD, PUT, POST, DELETE"',
        'METHODS = "GET, HEAD, PUT, POST, DELETE, PATCH"',
        Tested("tests/api/auth/test_routes.py::test_every_route_has_a_requirement"),
    ),
    Mutant(
        "call-without-a-rule",
        "a new etcd method has no access rule",
        "etcd/methods.py",
        '    "/etcdserverpb.KV/Put"',
        '    "/etcdserverpb.KV/New": Method(pb.WatchRequest, "new", is_streaming=True),\n'
        '    "/etcdserverpb.KV/Put"',
        Tested(
            "tests/etcd/services/test_auth.py::test_method_without_an_access_rule_is_denied_even_to_the_admin"
        ),
    ),
    Mutant(
        "unlisted-call-allowed",
        "an etcd method without an access rule is open to every user",
        "api/auth/authorizer.py",
        "requirement = CALL_REQUIREMENTS.get(call)",
        "requirement = CALL_REQUIREMENTS.get(call, Requirement.AUTHENTICATED)",
        Tested(
            "tests/etcd/services/test_auth.py::test_method_without_an_access_rule_is_denied_even_to_the_admin",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "operation-without-a-rule",
        "a new transaction operation is not covered by authorization",
        "fsm/transaction.py",
        "Operation = Put | DeleteRange",
        "Operation = Comparison | Put | DeleteRange",
        Tested(
            "tests/fsm/test_transaction.py::test_every_operation_type_is_covered_above",
        ),
    ),
    Mutant(
        "command-without-a-rule",
        "a command without an access rule is open to every user",
        "api/auth/authorized_requests.py",
        "elif not isinstance(command, OpenSession | CloseSession | KeepAlive):",
        "elif isinstance(command, Compact):",
        Tested(
            "tests/api/auth/test_routes.py::test_other_commands_require_an_administrator",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "store-method-without-a-rule",
        "a new store method has no access rule",
        "node/reads/queries.py",
        "    def get_first(",
        "    def new(self) -> None: ...\n\n    def get_first(",
        Tested(
            "tests/api/auth/test_authorized_store.py::test_every_store_method_is_classified",
        ),
    ),
    Mutant(
        "store-method-unauthorized",
        "a store method reveals other users' keys to any authenticated user",
        "api/auth/authorized_reads.py",
        "check_reads(single_key_range(key))\n        return self._reads.last_deletion",
        "permissions()\n        return self._reads.last_deletion",
        Tested(
            "tests/api/auth/test_authorized_store.py"
            "::test_every_key_operation_is_denied_without_permission[secure-last_deletion]",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "condition-without-read-permission",
        "a write-only user can learn whether a key exists, and its ETag",
        "api/auth/authorized_requests.py",
        "if condition is not None:",
        "if False:",
        Tested("tests/api/auth/test_routes.py::test_a_conditional_write_needs_read_permission"),
    ),
    Mutant(
        "keep-value-without-read-permission",
        "a write-only user can learn whether a key exists by keeping its value",
        "fsm/transaction.py",
        "if operation.value is None or operation.keeps_lifetime:",
        "if operation.value is None and operation.keeps_lifetime:",
        Tested(
            "tests/fsm/test_transaction.py::test_the_ranges_that_each_operation_reads_and_writes"
        ),
    ),
    Mutant(
        "version-without-read-permission",
        "a write-only user learns a key's version",
        "api/kv/transactions.py",
        "if not store.authorizer.may_read(operation.key):",
        "if False:",
        Tested(
            "tests/api/auth/test_routes.py"
            "::test_a_write_only_user_does_not_learn_whether_a_key_existed",
        ),
    ),
    Mutant(
        "error-leaks-cluster-state",
        "an invalid, unauthenticated request reveals the leader and the applied index",
        "api/kv/single_key.py",
        "if self._authorizer.permissions() is None:",
        "if problem.status == 401:",
        Tested(
            "tests/api/auth/test_routes.py"
            "::test_an_unknown_client_does_not_learn_why_a_node_is_unready",
        ),
    ),
    Mutant(
        "readiness-leaks-peers",
        "an unauthenticated readiness check reveals the node's peers",
        "api/auth/authorized_admin.py",
        "if authorizer.permissions() is not None:\n            return checks",
        "if True:\n            return checks",
        Tested(
            "tests/api/auth/test_routes.py"
            "::test_an_unknown_client_does_not_learn_why_a_node_is_unready",
        ),
    ),
    Mutant(
        "caller-identity-reused",
        "behind a proxy, an unauthenticated request gets the previous caller's identity",
        "api/server/dispatch.py",
        "self._authorizer.clear_caller()",
        "pass",
        Tested(
            "tests/cluster/security/test_unauthorized_clients.py"
            "::test_unauthenticated_client_learns_nothing_about_the_cluster[no request-False]",
        ),
    ),
    Mutant(
        "etcd-rejection-in-wrong-format",
        "etcd clients get a rejection in a format that they cannot parse",
        "api/server/dispatch.py",
        "return self._gateway.auth_error_response(path, error, token)",
        "pass",
        Tested(
            "tests/api/auth/test_connections.py"
            "::test_etcd_clients_are_denied_with_etcd_errors_on_both_paths[False]",
        ),
    ),
    Mutant(
        "revocation-enforced-late",
        "a lagging member gets a write committed after its permission was revoked",
        "replica/auth_revision.py",
        "if auth_revision < machine.access_version:",
        "if auth_revision < 0:",
        Tested(
            "tests/replica/test_auth_revision.py::test_write_authorized_by_a_lagging_member_is_rejected",
        ),
    ),
    Mutant(
        "read-returned-after-revocation",
        "a read returns data whose permission was revoked while it waited",
        "api/auth/authorized_requests.py",
        "has_changed = version != self._records.access_version",
        "has_changed = False",
        Tested(
            "tests/api/server/test_dispatch.py::test_a_permission_revoked_while_a_read_waits_is_enforced",
            "== 401",
        ),
    ),
    Mutant(
        "idempotency-key-skips-ownership",
        "a write by a cached caller can use any user's idempotency keys",
        "api/auth/ownership.py",
        "if not session or caller.permissions is None:\n            return False",
        "if not session or caller.permissions is None:\n            return not session",
        Tested(
            "tests/api/auth/test_connections.py::test_idempotency_keys_are_scoped_to_their_user",
            "assert ",
        ),
    ),
    Mutant(
        "renewals-checked-by-the-newest",
        "a renewal with outdated permissions passes in the batch of a later one",
        "node/requests/renewals.py",
        "min(each.access_version for",
        "max(each.access_version for",
        Tested(
            "tests/node/requests/test_renewals.py"
            "::test_a_later_renewal_does_not_carry_one_past_a_change_of_permissions",
            "old permissions are accepted",
        ),
    ),
    Mutant(
        "open-access-outlasts-auth-enable",
        "a watch keeps full access after authentication is disabled and enabled again",
        "security/access_policy.py",
        "self.permissions, self.grants = permissions, None",
        "self.permissions = permissions",
        Tested(
            "tests/security/test_access_policy.py"
            "::test_a_caller_loses_the_access_of_an_open_node_when_authentication_is_enabled_again"
        ),
    ),
)
