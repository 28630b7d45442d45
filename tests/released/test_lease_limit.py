"""The session limit in a cluster that is upgraded from a release."""

import json

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.cluster.processes import running_cluster
from tests.released.running import restart
from tests.released.versions import PROTOCOL_6
from tests.support.waiting import eventually


def grant(node, lease):
    return node.request("POST", "/v3/lease/grant", json.dumps({"TTL": 600, "ID": lease}).encode())[
        0
    ]


def leases(node):
    listed = json.loads(node.request("POST", "/v3/lease/leases", b"{}")[2])["leases"]
    return {int(each["ID"]) for each in listed}


@pytest.mark.parametrize("released", [PROTOCOL_6], ids=str)
def test_members_evict_alike_until_the_upgrade_and_then_keep_stored_leases(tmp_path, sources):
    with running_cluster(tmp_path, 2, "--max-sessions=2", sources=sources) as cluster:
        new, old = cluster.nodes
        restart(new, None)
        cluster.wait_until_healthy()
        assert [grant(node, lease) for lease, node in enumerate((old, new, new, old), 1)] == [
            200
        ] * 4
        cluster.wait_until_caught_up()
        assert leases(old) == leases(new) == {3, 4}
        restart(old, None)
        cluster.wait_until_healthy()
        eventually("it is upgraded", lambda: new.status()["protocol_version"] == NEWEST_PROTOCOL)
        assert [grant(node, 5) for node in cluster.nodes] == [429, 429]
        assert leases(old) == leases(new) == {3, 4}
