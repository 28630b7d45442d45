"""Backups of real clusters: consistency under writes, integrity checks, and restore."""

from __future__ import annotations

import http.client
import json
import os
import pty
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from anchor.backup.file_format import BackupError, BackupReader
from anchor.client import Client, Compacted
from anchor.client.sync_io import run_sync
from anchor.conventions.jobs import Record
from anchor.fsm import decode_value
from tests.support.cluster.backups import endpoints, run_cli
from tests.support.cluster.processes import ROOT, Cluster, NodeProcess, command, running_cluster
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

PAIRS = 20


class Writer:
    """Writes the round number to every ``a<n>`` and then every ``b<n>``, in a loop.

    At any log index, ``b<n>`` therefore equals ``a<n>`` or is one less.
    """

    def __init__(self, node: NodeProcess) -> None:
        self._node = node
        self._stopped = threading.Event()
        self.rounds = 0
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def _run(self) -> None:
        connection = http.client.HTTPConnection("127.0.0.1", self._node.http_port, timeout=60)
        while not self._stopped.is_set():
            for name in ("a", "b"):
                for number in range(PAIRS):
                    value = b"%d" % (self.rounds + 1)
                    connection.request("PUT", f"/kv/{name}{number}", value)
                    response = connection.getresponse()
                    response.read()
                    assert response.status == 200
            self.rounds += 1
        connection.close()

    def stop(self) -> None:
        """Stop the writer and wait for it."""
        self._stopped.set()
        self._thread.join()


def read_pairs(content: bytes) -> dict[str, int]:
    """Verify a backup and return the writer's keys in it."""
    position = 0

    def read(size: int) -> bytes:
        nonlocal position
        position += size
        return content[position - size : position]

    reader = BackupReader(read, "backup")
    return {
        key[1:].decode(): int(decode_value(record).value)
        for batch in reader.batches()
        for key, record in batch
        if key[:1] == b"k" and key[1:2] in {b"a", b"b"}
    }


def test_backup_under_writes_is_a_consistent_snapshot(cluster: Cluster) -> None:
    """No node's backup contains a write without all earlier ones."""
    writer = Writer(cluster.leader())
    try:
        eventually("writing is under way", lambda: writer.rounds > 1)
        for attempt in range(6):
            node = cluster.nodes[attempt % 3]
            code, headers, content = node.request("GET", "/snapshot")
            assert code == 200
            assert headers["Content-Type"] == "application/octet-stream"
            pairs = read_pairs(content)
            assert len(pairs) == 2 * PAIRS
            firsts = [pairs[f"a{number}"] for number in range(PAIRS)]
            seconds = [pairs[f"b{number}"] for number in range(PAIRS)]
            order = firsts + seconds  # in write order
            assert order == sorted(order, reverse=True)
            assert order[0] - order[-1] <= 1
    finally:
        writer.stop()


def test_backup_contains_every_acknowledged_write(cluster: Cluster) -> None:
    """This holds on every node. A ``stale`` backup can be requested explicitly."""
    for attempt in range(9):
        value = b"%d" % (100 + attempt)
        assert cluster.nodes[attempt % 3].request("PUT", "/kv/a0", value)[0] == 200
        node = cluster.nodes[(attempt + 1) % 3]
        content = node.request("GET", "/snapshot")[2]
        assert read_pairs(content)["a0"] == 100 + attempt
    headers = {"X-Consistency": "stale"}
    code, response_headers, _ = cluster.nodes[0].request("GET", "/snapshot", headers=headers)
    assert (code, response_headers["X-Consistency"]) == (200, "stale")


def values_of(node: NodeProcess, keys: list[str]) -> dict[str, tuple[str, bytes]]:
    """Return the ETag and value of each key."""
    values = {}
    for key in keys:
        code, headers, body = node.request("GET", f"/kv/{key}")
        assert code == 200
        values[key] = (headers["ETag"], body)
    return values


def test_backup_is_restored_as_a_new_cluster(tmp_path: Path, cluster: Cluster) -> None:
    """Values and indexes are preserved, the cluster ID changes, and other nodes can join."""
    keys = [f"r{number}" for number in range(20)]
    for key in keys:
        for attempt in range(2):
            assert cluster.nodes[0].request("PUT", f"/kv/{key}", b"%d" % attempt)[0] == 200
    expected = values_of(cluster.nodes[0], keys)
    file = tmp_path / "all.backup"
    saved = run_cli("snapshot", "save", file, "--endpoints", endpoints(cluster))
    assert (saved.returncode, saved.stderr) == (0, "")
    assert "all data as of entry" in saved.stdout
    assert [path.name for path in tmp_path.iterdir()] == ["all.backup"]
    assert file.stat().st_mode & 0o077 == 0
    described = run_cli("snapshot", "info", file, "--json")
    info = json.loads(described.stdout)
    status = cluster.nodes[0].status()
    assert status is not None
    assert info["cluster_id"] == status["cluster_id"]
    assert info["keys"] >= len(keys)
    assert {member["id"] for member in info["members"]} == {"node1", "node2", "node3"}
    assert "LAST INCLUDED INDEX" in run_cli("snapshot", "info", file).stdout

    ports = free_ports(4)
    first = NodeProcess("new1", (ports[0], ports[1]), tmp_path / "new1", [])
    other = NodeProcess("new2", (ports[2], ports[3]), tmp_path / "new2", [first.address])
    flags = ("--id", "new1", "--port", first.port, "--http-port", first.http_port)
    restored = run_cli("snapshot", "restore", file, *flags, "--dir", first.directory)
    assert (restored.returncode, restored.stderr) == (0, "")
    again = run_cli("snapshot", "restore", file, *flags, "--dir", first.directory)
    assert again.returncode == 1
    assert "is not empty" in again.stderr
    try:
        first.start()
        eventually("the node is the leader", lambda: (first.status() or {}).get("role") == "leader")
        assert values_of(first, keys) == expected
        new_status = first.status()
        assert new_status is not None
        assert new_status["cluster_id"] != status["cluster_id"]
        assert new_status["peers"] == []
        other.start()
        eventually("the node has joined", lambda: (other.status() or {}).get("role") == "follower")
        assert values_of(other, keys) == expected
        assert first.request("PUT", "/kv/r0", b"new")[0] == 200
        assert (
            int(first.request("GET", "/kv/r0")[1]["ETag"].strip('"')) > info["last_included_index"]
        )
    finally:
        for node in (first, other):
            if node.process is not None:
                node.kill()


def test_watches_and_locks_notice_a_restore(tmp_path: Path) -> None:
    """A watcher does not silently miss the rollback, and revisions are not reused.

    A new fencing token exceeds those issued after the backup, and a lock in the backup expires.
    """
    file = tmp_path / "f"
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        address = endpoints(cluster)
        with Client(address, timeout=READY_SECONDS) as client, client.watch("k") as watch:
            client.put("k", "saved")
            with client.lock("nightly", ttl=5) as saved:
                first = saved.token
                assert run_cli("snapshot", "save", file, "--endpoints", address).returncode == 0
            undone = client.lock("nightly", ttl=5)
            undone.acquire()
            assert undone.token > first
            client.put("k", "undone")
            assert [next(watch).value, next(watch).value] == [b"saved", b"undone"]
            node.stop()
            node.directory = tmp_path / "restored"
            flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)
            restored = run_cli("snapshot", "restore", file, *flags, "--dir", node.directory)
            assert restored.returncode == 0
            node.start()
            with pytest.raises(Compacted) as compacted:
                next(watch)
            assert compacted.value.oldest_revision > watch.revision + 900_000_000
            assert client.get("k") == b"saved"
            with client.watch("k", since=compacted.value.oldest_revision) as new_watch:
                client.put("k", "new")
                assert next(new_watch).value == b"new"
            with client.lock("nightly") as new:
                assert undone.lost
                assert new.token > undone.token


def test_a_restore_repeats_no_scheduled_time_and_no_waiter_keeps_its_token(tmp_path, caplog):
    """The schedule's latest time ran after the backup, and is still within its grace period."""
    file = tmp_path / "f"
    with running_cluster(tmp_path, 1) as cluster, ThreadPoolExecutor(1) as pool:
        (node,) = cluster.nodes
        address = endpoints(cluster)
        with Client(address, timeout=READY_SECONDS) as client, client.lock("l", ttl=600) as holder:
            waiter = client.lock("l", ttl=600)
            acquired = pool.submit(waiter.acquire)
            eventually("it waits", lambda: len(client.keys("l/").entries) == 2)
            old_token = max(each.create_revision for each in client.keys("l/").entries)
            next(client.ticks("job", every=0.1))
            assert run_cli("snapshot", "save", file, "--endpoints", address).returncode == 0
            node.stop()
            node.directory = tmp_path / "restored"
            flags = ("--id", node.node_id, "--port", node.port, "--http-port", node.http_port)
            assert (
                run_cli("snapshot", "restore", file, *flags, "--dir", node.directory).returncode
                == 0
            )
            node.start()
            saved = client.entry("job.ticks")
            due_ms = Record.decode(saved.value).time_ms + 100

            async def close(_seconds):
                protocol.is_closed = True

            protocol = client.ticks("job", every=0.1)._protocol
            protocol._host.wall_clock_ms = lambda: due_ms + 1
            assert run_sync(protocol.next(close)) is None
            assert "may have run before the cluster was restored" in caplog.text
            assert client.entry("job.ticks") == saved
            assert next(client.ticks("job", every=0.1))
            holder.release()
            acquired.result(READY_SECONDS)
            assert waiter.token > old_token + 900_000_000
            waiter.release()


def test_truncated_or_altered_file_is_rejected(tmp_path: Path, cluster: Cluster) -> None:
    """``info`` and ``restore`` print one error line, and ``restore`` leaves nothing behind."""
    file = tmp_path / "all.backup"
    code, _, content = cluster.nodes[0].request("GET", "/snapshot")
    assert code == 200
    file.write_bytes(content)
    cut, altered = tmp_path / "cut", tmp_path / "altered"
    cut.write_bytes(content[: len(content) // 2])
    middle = len(content) // 2
    altered.write_bytes(content[:middle] + bytes([content[middle] ^ 4]) + content[middle + 1 :])
    for damaged in (cut, altered):
        for result in (
            run_cli("snapshot", "info", damaged),
            run_cli("snapshot", "restore", damaged, "--id", "n", "--dir", tmp_path / "n"),
        ):
            assert result.returncode == 1
            assert result.stdout == ""
            (line,) = result.stderr.splitlines()
            assert str(damaged) in line
    intact = run_cli("snapshot", "restore", file, "--id", "n", "--dir", tmp_path / "n")
    assert intact.returncode == 0


def test_backup_download_fails_visibly_if_the_node_stops_or_dies(tmp_path: Path) -> None:
    """A stalled download does not block the shutdown, and its backup fails verification."""
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[0]
        for number in range(40):
            assert node.request("PUT", f"/kv/{number}", b"x" * (1 << 20))[0] == 200
        connection = http.client.HTTPConnection("127.0.0.1", node.http_port, timeout=60)
        connection.request("GET", "/snapshot")
        response = connection.getresponse()
        head = response.read(1 << 20)
        assert node.stop() == 0
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError, BackupError)):
            read_pairs(head + response.read())
        connection.close()
        node.start()
        eventually("the node restarts", lambda: (node.status() or {}).get("role") == "leader")

        connection.request("GET", "/snapshot")
        response = connection.getresponse()
        assert response.status == 200
        response.read(1 << 20)
        node.kill()
        with pytest.raises((http.client.IncompleteRead, ConnectionResetError)):
            response.read()
        connection.close()


def test_progress_is_shown_only_on_a_terminal(tmp_path: Path) -> None:
    """The progress line is erased at the end."""
    with running_cluster(tmp_path, 1) as cluster:
        node = cluster.nodes[0]
        for number in range(60):
            assert node.request("PUT", f"/kv/{number}", os.urandom(1 << 20))[0] == 200
        arguments = ["snapshot", "save", str(tmp_path / "f"), "--endpoints", endpoints(cluster)]
        assert run_cli(*arguments).stderr == ""
        terminal, child_side = pty.openpty()
        with subprocess.Popen(
            [*command(), *arguments], stdout=subprocess.DEVNULL, stderr=child_side, cwd=ROOT
        ) as process:
            os.close(child_side)
            output = b""
            while True:
                try:
                    output += os.read(terminal, 1 << 16)
                except OSError:
                    break
            os.close(terminal)
        assert process.returncode == 0
        assert b"\rsaving  " in output
        assert output.endswith(b" \r")
