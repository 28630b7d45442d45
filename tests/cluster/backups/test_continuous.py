"""Continuous backup on real clusters, through failures of nodes and of the storage."""

import http.client
import socket
from urllib.parse import urlsplit

import pytest

from anchor.backup.locations import age, open_location
from anchor.backup.locations.backups import list_full_backups
from anchor.backup.segments import decode_segment, parse_segment_name
from anchor.fsm import Write, decode_batch
from anchor.raft import EntryKind
from tests.support.backup.location_keys import new_identity
from tests.support.cluster.backups import archive_of, await_archived, endpoints, run_cli
from tests.support.cluster.processes import children_of, is_running, running_cluster
from tests.support.cluster.relay import Relay
from tests.support.cluster.writers import Writers
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def keys_after_newest_backup(address, identities=()):
    """Return the keys that the segments write. They must continue the backup without a hole."""
    location, keys = open_location(address), set()
    index = max(backup.position.index for backup in list_full_backups(location))
    for name in [parse_segment_name(each.name) for each in location.list("segments/")]:
        if name.last_index > index:
            assert name.first_index <= index + 1
            index = name.last_index
            content = b"".join(age.decrypt(location.read(str(name)), identities))
            for entry in decode_segment(name, content).entries:
                if entry.kind is EntryKind.COMMAND:
                    batch = decode_batch(entry.payload)
                    later = [each for each in batch.others if isinstance(each, Write)]
                    keys.update(write[0].decode() for write in (*batch.writes, *later))
    return keys


def count_in_log(node, text):
    return node.log_path.read_text().count(text)


def test_archive_is_complete_through_failovers_restarts_and_compactions(tmp_path):
    location = tmp_path / "archive"
    location.mkdir()
    flags = f"--backup-to={location}", "--backup-continuous", "--snapshot-entries=40"
    with running_cluster(tmp_path, 3, *flags) as cluster:
        first, second, third = cluster.nodes
        await_archived(first)
        with Writers(cluster, 2, "key", pause_seconds=0.03) as writers:
            eventually("the log is compacted", lambda: first.status()["first_log_index"] > 10)
            uploaders = children_of(first._pids()[1])
            first.kill()
            eventually("its upload process exits", lambda: not any(map(is_running, uploaders)))
            cluster.leader()
            assert second.request("PUT", "/kv/last", b"value")[0] == http.client.OK
            compaction = b'{"revision": %d}' % second.status()["revision"]
            assert second.request("POST", "/compact", compaction)[0] == http.client.OK
            await_archived(third)

            first.start()  # it may get a snapshot, and lack entries that the others have
            cluster.wait_until_healthy()
            first.pause()  # its connections stay open
            cluster.leader()
            eventually(
                "a write succeeds", lambda: second.request("PUT", "/kv/a")[0] == http.client.OK
            )
            await_archived(third)
            first.resume()
            cluster.kill_all()
            for node in cluster.nodes:
                node.start()
            cluster.wait_until_healthy()
        for node in cluster.nodes:
            await_archived(node)
        assert "ARCHIVE LAG" in run_cli("status", "--endpoints", endpoints(cluster)).stdout
        assert b"\nanchor_archive_lag_seconds " in first.request("GET", "/metrics")[2]
        assert len([*open_location(location).list("gaps/")]) == 1
        assert keys_after_newest_backup(location) >= {*writers.acknowledged, "last"}
        cluster.kill_all()
        verified = run_cli("snapshot", "info", location)
        assert verified.returncode == 0, verified.stderr


def test_outage_of_s3_is_reported_once_and_a_gap_is_closed(tmp_path, s3, monkeypatch):
    recipient, port = new_identity(tmp_path / "key"), urlsplit(s3.server.endpoint).port
    flags = "--backup-continuous", f"--backup-recipient={recipient}", "--snapshot-bytes=64KiB"
    with Relay(port) as relay, socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://{relay.endpoint}")
        with running_cluster(tmp_path, 1, f"--backup-to={s3.address}", *flags) as cluster:
            monkeypatch.setenv("AWS_ENDPOINT_URL", s3.server.endpoint)
            (node,) = cluster.nodes
            await_archived(node)
            archived_index = archive_of(node)["index"]

            def outgrows_the_log():
                assert node.request("PUT", "/kv/large", bytes(400_000))[0] == http.client.OK
                return node.status()["first_log_index"] > archived_index + 1

            relay.switch_to(None)
            eventually("the log is compacted", outgrows_the_log)
            failure = eventually("the failure is reported", lambda: archive_of(node)["failure"])
            assert failure in run_cli("status", "--endpoints", endpoints(cluster)).stderr
            relay.switch_to(port)
            await_archived(node)
            for text in ("is behind", "has a gap", "has caught up"):
                assert count_in_log(node, text) == 1

            node.request("PUT", "/kv/after", b"the gap")
            await_archived(node)
            identities = age.load_identities(tmp_path / "key")
            assert keys_after_newest_backup(s3.address, identities) == {"after"}
            location = open_location(s3.address)
            for segment in location.list("segments/"):
                assert b"".join(location.read(segment.name)).startswith(b"age-encryption.org/v1")

            relay.switch_to(silent.getsockname()[1])
            assert node.request("PUT", "/kv/unarchived", b"")[0] == http.client.OK
            assert node.stop() == 0
            assert count_in_log(node, "were not archived") == 1
            silent.close()
