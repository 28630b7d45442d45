"""The log, ``doctor`` and ``/metrics`` name a client that leaks watches on a real node."""

from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from tests.support.cluster.processes import running_cluster
from tests.support.diagnostics.fixing import wait_for
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_a_client_that_leaks_watches_is_named(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as leaked:
        (node,) = cluster.nodes
        node.kill()
        node.command_prefix = ("sh", "-c", 'ulimit -n 256 && exec "$@"', "sh")
        node.start()
        cluster.wait_until_healthy()
        for _ in range(100):
            connection = HTTPConnection(node.host, node.http_port, 60, ("127.0.0.2", 0))
            leaked.enter_context(closing(connection))
            connection.request("GET", "/watch?key=k")
            leaked.enter_context(connection.getresponse())
        named = "of 96 watch streams are in use, and 127.0.0.2 holds 96 of them"
        wait_for(node, "limits", "warn", named)
        eventually("the log names the client", lambda: named in cluster.logs())
        metrics = node.request("GET", "/metrics")[2].decode()
        assert 'anchor_limit_largest_holder{client="127.0.0.2",limit="watch_streams"} 96' in metrics
        assert 'anchor_limit_size{limit="connections"} 128' in metrics
        assert 'anchor_limit_used{limit="watch_streams"} 96' in metrics
        leaked.close()
        wait_for(node, "limits", "pass")
