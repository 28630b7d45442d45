"""A client that leaks connections cannot take the file descriptors that the node needs."""

import socket
from contextlib import ExitStack

import pytest

from tests.support.cluster.processes import RESPONSE_SECONDS, Cluster

pytestmark = pytest.mark.system


def test_a_burst_of_connections_does_not_use_up_the_open_files(tmp_path):
    with Cluster(tmp_path, 1) as cluster, ExitStack() as leaked:
        (node,) = cluster.nodes
        node.command_prefix = "prlimit", "--nofile=256"
        cluster.start()
        node.pause()  # so that all connections wait in the listener's queue at once
        for _ in range(600):
            address = node.host, node.http_port
            leaked.enter_context(socket.create_connection(address, RESPONSE_SECONDS))
        node.resume()
        assert node.request("GET", "/livez")[0] == 200
        leaked.close()
        assert node.stop() == 0
        assert "Too many open files" not in node.log_path.read_text()
