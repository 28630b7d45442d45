"""``--audit-reads`` on a real node."""

import json

import pytest

from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system


def test_reads_are_logged_at_any_level_and_counted_at_shutdown(tmp_path):
    flags = "--audit-reads=*", "--log-level=error", "--log-format=json"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        (node,) = cluster.nodes
        connection = node.connection(60)  # Its later requests are served on the event loop.
        for method, body in [("PUT", b"hunter2"), *[("GET", None)] * 5]:
            connection.request(method, "/kv/db", body)
            assert connection.getresponse().read() == (b"OK" if body else b"hunter2")
        connection.close()
        assert node.stop() == 0
    log = node.log_path.read_text()
    records = [json.loads(line) for line in log.splitlines() if "read the key db (get)" in line]
    assert [(each["place"], each["count"]) for each in records] == [
        ("127.0.0.1", 1),
        ("127.0.0.1", 4),
    ]
    assert "hunter2" not in log
