"""The session limit in a cluster that is upgraded from a release."""

import json

import pytest

from tests.support.cluster.processes import running_cluster
from tests.support.released.running import upgrade_after_full_stop
from tests.support.released.versions import PROTOCOL_6

pytestmark = pytest.mark.system


def grant(node, lease):
    return node.request("POST", "/v3/lease/grant", json.dumps({"TTL": 600, "ID": lease}).encode())[
        0
    ]


def leases(node):
    listed = json.loads(node.request("POST", "/v3/lease/leases", b"{}")[2])["leases"]
    return {int(each["ID"]) for each in listed}


@pytest.mark.parametrize("released", [PROTOCOL_6], ids=str)
def test_old_entries_still_evict_leases_and_new_ones_do_not(tmp_path, sources):
    with running_cluster(tmp_path, 2, "--max-sessions=2", sources=sources) as cluster:
        one, two = cluster.nodes
        assert [grant(one, lease) for lease in (1, 2, 3, 4)] == [200] * 4
        assert leases(one) == {3, 4}
        upgrade_after_full_stop(cluster)
        assert [grant(node, 5) for node in cluster.nodes] == [429, 429]
        assert leases(one) == leases(two) == {3, 4}
