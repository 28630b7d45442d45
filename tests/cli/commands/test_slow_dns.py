"""Subcommands with host names whose lookups outlast the short timeouts of probes."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.cli.processes import ROOT, run
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

SLOW_DNS = """
import time, _socket

def getaddrinfo(host, *rest, original=_socket.getaddrinfo, **named):
    if host.endswith(b".test" if isinstance(host, bytes) else ".test"):
        time.sleep(2)
        host = "127.0.0.1"
    return original(host, *rest, **named)

_socket.getaddrinfo = getaddrinfo
"""


def test_subcommands_wait_for_slow_lookups(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(SLOW_DNS)
    with running_cluster(tmp_path, 1, "--http-advertise", "advertised.test") as cluster:
        [node] = cluster.nodes
        endpoints = f"a.test:{node.http_port},b.test:{node.http_port}"

        def succeed(line):
            path = os.pathsep.join(map(str, (tmp_path, ROOT)))
            done = run(*line.split(), PYTHONPATH=path, ANCHOR_ENDPOINTS=endpoints)
            assert done.returncode == 0, (line, done.stderr)
            return done

        lines = ("members --json", "member remove nobody", "ready", "status", "put key value")
        with ThreadPoolExecutor(len(lines)) as pool:
            members, removal, *_ = pool.map(succeed, lines)
        assert json.loads(members.stdout)[0]["version"] == node.status()["version"]
        assert b"no such member" in removal.stderr
