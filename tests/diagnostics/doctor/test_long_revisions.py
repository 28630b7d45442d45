"""APISIX's requests, from real lua-cjson, after each jump of the revision by any release."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from anchor.client import Client, Compacted
from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.support.diagnostics.fixing import wait_for
from tests.support.etcd import snapshot_databases as databases
from tests.support.etcd.lua import ALL_REJECTED, ALL_WORKED, run_apisix
from tests.support.released.running import (
    require_sources,
    run_snapshot,
    run_subcommand,
    single_node,
    start,
)
from tests.support.released.versions import RELEASED
from tests.support.waiting import READY_SECONDS

pytestmark = pytest.mark.system

PROTOCOL_3, PROTOCOL_4, LAST_WITH_LONG_REVISIONS = RELEASED[0], RELEASED[1], RELEASED[5]


@pytest.fixture
def node(tmp_path):
    with single_node(tmp_path / "first", None, NEWEST_PROTOCOL) as running:
        yield running


@pytest.fixture
def etcd_file(tmp_path):
    file = tmp_path / "etcd.db"
    file.write_bytes(databases.snapshot([databases.put(5, b"/apisix/routes/0")]))
    return file


def endpoint(node):
    return f"127.0.0.1:{node.http_port}"


def save(node, file):
    run_snapshot(node.sources, "save", file, "--endpoints", endpoint(node))
    return file


def write(node):
    with Client(endpoint(node), timeout=READY_SECONDS) as client:
        client.put("k", "v")
        return client.entry("k").mod_revision


def restore(node, *source, by=None, run_by=None):
    """Replace the node's data, and return the revision of its next write."""
    node.stop()
    node.directory = node.directory.with_name(node.directory.name + "x")
    flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)
    run_snapshot(by, "restore", *source, *flags, "--dir", node.directory)
    start(node, run_by, NEWEST_PROTOCOL)
    return write(node)


def recover(node):
    node.stop()
    members = f"{node.node_id}=127.0.0.1:{node.port}"
    done = run_subcommand(None, "recover", "--dir", node.directory, "--members", members, "--yes")
    assert done.returncode == 0, done.stderr
    start(node, None, NEWEST_PROTOCOL)
    return write(node)


def test_apisix_works_after_a_move_from_etcd_a_restore_and_a_recovery(node, etcd_file, tmp_path):
    moved = restore(node, etcd_file)
    assert run_apisix(node) == ALL_WORKED
    last_release = require_sources(LAST_WITH_LONG_REVISIONS)  # it applies the same jump
    restored = restore(node, save(node, tmp_path / "backup"), run_by=last_release)
    assert run_apisix(node) == ALL_WORKED
    assert moved < restored < recover(node) < 10**14
    assert run_apisix(node) == ALL_WORKED
    assert "15 digits" not in wait_for(node, "revisions", "pass")["message"]


def test_apisix_works_after_an_upgrade_from_protocol_3(tmp_path):
    with single_node(tmp_path / "old", require_sources(PROTOCOL_3), 3) as node:
        assert node.request("PUT", "/kv/k", b"v")[0] == 200
        node.stop()
        start(node, None, NEWEST_PROTOCOL)
        assert 10**13 < write(node) < 10**14
        assert run_apisix(node) == ALL_WORKED


def test_long_revisions_stay_and_are_reported_until_the_keys_are_copied(node, etcd_file, tmp_path):
    moved = restore(node, etcd_file, by=require_sources(LAST_WITH_LONG_REVISIONS))
    assert 10**14 < moved < restore(node, save(node, tmp_path / "backup")) < recover(node)
    wait_for(node, "revisions", "pass", "15 digits")
    assert run_apisix(node) == ALL_REJECTED
    wait_for(node, "revisions", "warn", "127.0.0.1")
    assert "rejected a watch of 127.0.0.1" in node.log_path.read_text()

    with single_node(tmp_path / "second", None, NEWEST_PROTOCOL) as new:
        file = tmp_path / "keys.jsonl"
        for target, *words in (node, "export", "--prefix=/apisix/", file), (new, "import", file):
            done = run_subcommand(None, *words, "--endpoints", endpoint(target))
            assert done.returncode == 0, done.stderr
        with Client(endpoint(new)) as client:
            assert len(client.keys("/apisix/routes/").entries) == 11
        assert run_apisix(new) == ALL_WORKED


def test_a_backup_from_before_long_revisions_leaves_no_watch_waiting(tmp_path):
    """The first backup has no revisions at all, and the header of the second omits them."""
    location = tmp_path / "backups"
    location.mkdir()
    with single_node(tmp_path / "old", require_sources(PROTOCOL_3), 3) as node:
        name = f"anchor-{node.status()['cluster_id'][:8]}-2025010%dT000000Z-n.backup"
        assert node.request("PUT", "/kv/k", b"v")[0] == 200
        first = save(node, location / (name % 1))
        node.stop()
        start(node, require_sources(PROTOCOL_4), 4)
        seen = write(node)
        save(node, location / (name % 2))
        point = (location, "--to", "2025-01-01T00:00:00Z")
        assert 10**14 < seen < restore(node, *point) < restore(node, first)

        current = restore(node, first.rename(tmp_path / "alone"))
        with (
            Client(endpoint(node)) as client,
            pytest.raises(Compacted),
            client.watch("k", since=seen),
        ):
            pass
        with closing(HTTPConnection(endpoint(node), timeout=READY_SECONDS)) as connection:
            request = {"create_request": {"key": "aw==", "start_revision": seen}}
            connection.request("POST", "/v3/watch", json.dumps(request))
            results = (json.loads(line)["result"] for line in connection.getresponse())
            assert next(results)["created"]
            assert int(next(results)["compact_revision"]) < current
