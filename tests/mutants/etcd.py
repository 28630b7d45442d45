"""Faults of etcd's API: what its clients are told is not what was done."""

from __future__ import annotations

from tests.mutants import plans
from tests.mutants.mutant import Mutant, Simulated, Tested

ETCD = (
    Mutant(
        "unknown-told-as-refused",
        "who is told that a write was not done finds it done later, or does it twice",
        "etcd/error_mapping.py",
        'CommitUnknown: (Code.UNAVAILABLE, "request timed out")',
        'CommitUnknown: (Code.RESOURCE_EXHAUSTED, "too many requests")',
        Simulated(plans.UNANSWERED, "not linearizable"),
    ),
    Mutant(
        "range-without-leader",
        "a range is as this node has it, though nobody said that it may be old",
        "etcd/services/kv.py",
        "Consistency.STALE if request.serializable else Consistency.LINEARIZABLE",
        "Consistency.STALE",
        Simulated(plans.FOREIGN, "not linearizable"),
    ),
    Mutant(
        "compared-with-the-past",
        "what a transaction expects is looked up on the node that was asked, which may be behind",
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
        Simulated(plans.FOREIGN, "not linearizable"),
    ),
    Mutant(
        "told-as-of-now",
        "a range is told as of a revision that has changed it since",
        "etcd/services/kv.py",
        "self._store.between(span, revision, context)",
        "self._store.between(span, max(revision - 1, self._store.compacted), context)",
        Simulated(plans.FOREIGN, "a range is not what it was"),
    ),
    Mutant(
        "lease-shorter-than-told",
        "a key ends before the time that its client was told",
        "etcd/services/lease.py",
        "OpenSession(ttl_seconds * 1000,",
        "OpenSession(ttl_seconds * 500,",
        Simulated(plans.FOREIGN, "a key ended early"),
    ),
    Mutant(
        "members-without-encryption",
        "Patroni would go where the members are said to be, and be refused",
        "etcd/service.py",
        '"https" if encrypts else "http"',
        '"http"',
        Tested("tests/etcd/test_gateway_clients.py::test_patroni_where_nodes_encrypt"),
    ),
    Mutant(
        "single-keys-unasked",
        "a node that answers many at a time does not ask whether it is up to date",
        "node/requests/callbacks.py",
        "        self._replica.read(asked, lease=consistency is Consistency.LEASE)\n",
        "        asked.resolve(None)\n",
        Tested("tests/etcd/test_single_keys.py::test_refusals_are_etcds", "DID NOT RAISE"),
    ),
)
