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
        "comparisons-evaluated-locally",
        "a transaction's comparisons are evaluated on the receiving node, which may lag",
        "etcd/services/kv.py",
        "        transaction = to_transaction(request)\n",
        """        transaction = to_transaction(request)
        seen = {
            each.key: self._store.get_as_of(each.key, self._store.revision)
            for each in transaction.comparisons
        }
        if all(
            (seen[each.key].mod_revision if seen[each.key] else 0) == each.wanted
            for each in transaction.comparisons
        ):
            transaction = transaction._replace(comparisons=())
""",
        Simulated(plans.ETCD_CLIENTS, "not linearizable"),
    ),
    Mutant(
        "range-at-wrong-revision",
        "a range is read at the revision before the one it reports",
        "etcd/services/kv.py",
        "self._store.between(span, revision, context)",
        "self._store.between(span, max(revision - 1, self._store.compacted), context)",
        Simulated(plans.ETCD_CLIENTS, "a range is not what it was"),
    ),
    Mutant(
        "lease-shorter-than-granted",
        "a key expires before the TTL that was granted",
        "etcd/services/lease.py",
        "OpenSession(ttl_seconds * 1000,",
        "OpenSession(ttl_seconds * 500,",
        Simulated(plans.ETCD_CLIENTS, "a key ended early"),
    ),
    Mutant(
        "member-urls-without-tls",
        "the member list has http URLs under TLS, so Patroni cannot connect",
        "etcd/service.py",
        '"https" if encrypts else "http"',
        '"http"',
        Tested("tests/etcd/gateway/test_clients.py::test_patroni_with_tls_and_auth"),
    ),
    Mutant(
        "callback-read-unconfirmed",
        "a read on the callback path skips ReadIndex",
        "node/requests/callbacks.py",
        "        self._replica.read(asked, lease=consistency is Consistency.LEASE)\n",
        "        asked.resolve(None)\n",
        Tested("tests/etcd/test_single_keys.py::test_refusals_are_etcds", "DID NOT RAISE"),
    ),
)
