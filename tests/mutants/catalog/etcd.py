"""Faults in the etcd API, whose responses then misreport what happened."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

ETCD = (
    Mutant(
        "unknown-outcome-reported-as-rejected",
        "a write that may still commit is reported as rejected",
        "etcd/error_mapping.py",
        'CommitUnknown: (Code.UNAVAILABLE, "request timed out")',
        'CommitUnknown: (Code.RESOURCE_EXHAUSTED, "too many requests")',
        Simulated(plans.ETCD_TIMEOUTS, "not linearizable"),
    ),
    Mutant(
        "range-always-serializable",
        "a linearizable range is served from possibly stale local state",
        "etcd/services/kv.py",
        "Consistency.STALE if request.serializable else Consistency.LINEARIZABLE",
        "Consistency.STALE",
        Simulated(plans.ETCD_CLIENTS, "not linearizable"),
    ),
    Mutant(
        "read-only-txn-always-serializable",
        "a linearizable read-only transaction is served from possibly stale local state",
        "etcd/services/kv.py",
        "Consistency.STALE if is_serializable(request) else Consistency.LINEARIZABLE",
        "Consistency.STALE",
        Tested(
            "tests/etcd/services/test_read_only_txn.py"
            "::test_only_a_transaction_of_serializable_ranges_skips_the_read_index"
        ),
    ),
    Mutant(
        "comparisons-evaluated-locally",
        "a transaction's comparisons are evaluated on the receiving node, which may lag",
        "etcd/services/kv.py",
        "        transaction = to_transaction(request)\n",
        "        transaction = to_transaction(request)\n"
        "        seen = {\n"
        "            each.key: self._store.reads.get_as_of(each.key, self._store.state.revision)\n"
        "            for each in transaction.comparisons\n"
        "        }\n"
        "        if all(\n"
        "            (seen[each.key].mod_revision if seen[each.key] else 0) == each.operand\n"
        "            for each in transaction.comparisons\n"
        "        ):\n"
        "            transaction = transaction._replace(comparisons=())\n",
        Simulated(plans.ETCD_CLIENTS, "not linearizable"),
    ),
    Mutant(
        "range-at-wrong-revision",
        "a range is read at the revision before the one it reports",
        "etcd/services/kv.py",
        "RangeSource(self._store, revision, context)",
        "RangeSource(self._store, max(revision - 1, self._store.state.compacted), context)",
        Simulated(plans.ETCD_CLIENTS, "wrong range result"),
    ),
    Mutant(
        "lease-shorter-than-granted",
        "a key expires before the TTL that was granted",
        "etcd/services/lease.py",
        "OpenSession(ttl_seconds * 1000,",
        "OpenSession(ttl_seconds * 500,",
        Simulated(plans.ETCD_CLIENTS, "key expired early"),
    ),
    Mutant(
        "member-urls-without-tls",
        "the member list has http URLs under TLS, so Patroni cannot connect",
        "etcd/service.py",
        '"https" if user_admin.requires_tls else "http"',
        '"http"',
        Tested("tests/etcd/gateway/test_clients.py::test_patroni_with_tls_and_auth"),
    ),
    Mutant(
        "read-unconfirmed",
        "the request pipeline serves a linearizable read without ReadIndex",
        "node/requests/pipeline.py",
        "self._replica.read(pending, lease=consistency is _LEASE)",
        "pending.resolve(None)",
        Tested(
            "tests/etcd/services/test_fast_path.py::test_node_errors_become_etcd_errors",
            "DID NOT RAISE",
        ),
    ),
)
