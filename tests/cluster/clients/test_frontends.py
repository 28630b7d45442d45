"""Clusters with frontend processes behave like clusters without them.

``conftest.py`` always enables frontends for this module, so the imported tests run again with them.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from typing import TYPE_CHECKING

import pytest

from tests.cluster.clients.test_http_api import (  # noqa: F401
    test_etag_is_the_index_of_the_last_write,
    test_keys_round_trip_byte_for_byte,
    test_largest_value_is_forwarded_by_a_follower,
    test_status_reports_the_leader_and_replication_progress,
    test_write_through_any_node_is_readable_on_every_other,
)
from tests.cluster.failover.test_exactly_once import (  # noqa: F401
    test_write_with_a_lost_response_can_be_retried,
)
from tests.cluster.failover.test_node_failures import (  # noqa: F401
    cluster,
    test_killing_the_leader_or_all_nodes_loses_nothing,
)
from tests.cluster.harness.secure import new_token, running_secure_cluster
from tests.cluster.processes import Cluster, children_of, eventually
from tests.kubernetes.clients import PAUSE_SECONDS, Clients
from tests.security.pki import create_pki

if TYPE_CHECKING:
    from pathlib import Path

    from tests.cluster.processes import NodeProcess

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="frontend processes require Linux")


def kill_frontend(node: NodeProcess) -> None:
    """Kill one frontend process and wait for its replacement."""
    assert node.process is not None
    main_process, *frontends = children_of(node.process.pid)
    os.kill(frontends[0], signal.SIGKILL)

    def is_replaced() -> bool:
        assert node.process is not None
        children = children_of(node.process.pid)
        return len(children) == 3 and frontends[0] not in children and main_process in children

    eventually("the frontend process is replaced", is_replaced)


def test_history_is_linearizable_while_frontends_die_and_leadership_moves(
    cluster: Cluster,  # noqa: F811 - the imported fixture
) -> None:
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    with Clients(leader, PAUSE_SECONDS, count=6) as clients:
        clients.wait_for_progress()
        kill_frontend(leader)
        clients.wait_for_progress()
        body = json.dumps({"id": follower.node_id}).encode()
        assert leader.request("POST", "/leader", body)[0] == 200
        clients.wait_for_progress()
        kill_frontend(leader)
        clients.wait_for_progress()
    assert clients.violations() == []


def test_revoked_token_is_rejected_immediately_by_all_processes(tmp_path: Path) -> None:
    certificates = create_pki(tmp_path / "secure", "node1", "node2", "node3")
    with running_secure_cluster(certificates, 3) as secure:
        node, other, _ = secure.nodes
        created = new_token(node, "bob", "app/")
        by_token = {"Authorization": f"Bearer {created['token']}"}
        connections = [each.connection(10.0) for each in secure.nodes for _ in range(4)]

        def request_all(method: str, path: str) -> list[int]:
            statuses = []
            for connection in connections:
                body = b"x" if method == "PUT" else None
                connection.request(method, path, body, by_token)
                response = connection.getresponse()
                response.read()
                statuses.append(response.status)
            return statuses

        assert request_all("PUT", "/kv/app/a") == request_all("GET", "/kv/app/a") == [200] * 12
        assert request_all("PUT", "/kv/other") == request_all("GET", "/kv/other") == [403] * 12
        assert other.request("DELETE", f"/tokens/{created['id']}")[0] == 200
        assert request_all("PUT", "/kv/app/a") == [401] * 12
        assert request_all("GET", "/kv/app/a") == [401] * 12
        for connection in connections:
            connection.close()
