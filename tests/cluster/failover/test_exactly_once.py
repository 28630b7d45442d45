"""Retried writes are applied once, across failovers, restores and membership changes."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.cluster.counters import COUNTERS, RunResult, run
from tests.cluster.membership import is_removed
from tests.support.cluster.counter_client import ClientStats
from tests.support.cluster.leader_faults import LeaderFaults
from tests.support.cluster.processes import Cluster, NodeProcess, command, running_cluster
from tests.support.cluster.sessions import open_session, sessions
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


class RecordedWrite(NamedTuple):
    """A write and its original response."""

    method: str
    key: str
    body: bytes | None
    headers: dict[str, str]
    status: int
    etag: str | None


def write_first(node: NodeProcess, session: str) -> list[RecordedWrite]:
    """Send successful and failing writes, with session sequence numbers 1 to 3 and with keys."""
    in_session = {"X-Session": session}
    requests: list[tuple[str, str, bytes | None, dict[str, str]]] = [
        ("PUT", "put", b"1", in_session | {"X-Sequence": "1"}),
        ("PUT", "put", b"2", in_session | {"X-Sequence": "2", "If-None-Match": "*"}),
        ("DELETE", "put", None, in_session | {"X-Sequence": "3"}),
        ("PUT", "by-key", b"1", {"Idempotency-Key": f"{session}-a"}),
        ("PUT", "by-key", b"2", {"Idempotency-Key": f"{session}-b", "If-Match": '"1"'}),
    ]
    writes = []
    for method, key, body, headers in requests:
        code, response_headers, _ = node.request(method, f"/kv/{key}", body, headers)
        assert "X-Replayed" not in response_headers
        writes.append(RecordedWrite(method, key, body, headers, code, response_headers.get("ETag")))
    assert [write.status for write in writes] == [200, 412, 200, 200, 412]
    return writes


def check_replayed(node: NodeProcess, writes: list[RecordedWrite]) -> None:
    """Resend the writes. Each must get its original response and have no effect."""
    for write in writes:
        code, response_headers, _ = node.request(
            write.method, f"/kv/{write.key}", write.body, write.headers
        )
        assert (code, response_headers.get("ETag")) == (write.status, write.etag)
        assert response_headers["X-Replayed"] == "true"
    assert node.request("GET", "/kv/put")[0] == 404
    assert node.request("GET", "/kv/by-key")[1]["ETag"] == writes[3].etag


def has_enough_coverage(client_stats: Collection[ClientStats], faults: LeaderFaults) -> bool:
    """Return whether the run has had kills, pauses, acknowledged writes and retries."""
    return (
        faults.kills > 0
        and faults.pauses > 0
        and sum(len(stats.acknowledged) for stats in client_stats) > 20
        and any(stats.resent + stats.replayed for stats in client_stats)
    )


def test_counters_are_exact_while_leaders_are_killed_and_paused(tmp_path: Path) -> None:
    """A short version of ``python -m tests.cluster.counters``."""
    outcome = run(tmp_path, 5, 1, pause_seconds=0.08, is_enough=has_enough_coverage)
    assert outcome.violations == []


def test_counter_check_detects_lost_and_duplicate_increments() -> None:
    writes = [(name, value, f'"{value + 5}"') for name in COUNTERS for value in (1, 2, 3)]
    exact = dict.fromkeys(COUNTERS, 3)
    assert RunResult(1, [ClientStats(writes)], {"a": exact, "b": exact}, 0, 0, {}).violations == []
    lost = exact | {COUNTERS[1]: 2}
    result = RunResult(1, [ClientStats(writes)], {"a": exact, "b": lost}, 0, 0, {})
    assert result.total_error == 1
    assert result.violations == [f"{COUNTERS[1]} is 2 on b; 3 were acknowledged"]
    twice = [*writes[:2], (COUNTERS[0], 2, '"9"'), *writes[3:]]
    assert len(RunResult(1, [ClientStats(twice)], {"a": exact}, 0, 0, {}).violations) == 1


@pytest.mark.parametrize("by", ["session", "key", "nothing"])
def test_write_with_a_lost_response_can_be_retried(cluster: Cluster, by: str) -> None:
    """The client disconnects early. Without a session or a key, the retry is applied again."""
    node, other, _ = cluster.nodes
    session = open_session(node)
    headers = {
        "session": {"X-Session": session, "X-Sequence": "1"},
        "key": {"Idempotency-Key": session},
        "nothing": {},
    }[by]
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    head = f"PUT /kv/lost-{by} HTTP/1.1\r\nHost: x\r\n{lines}Content-Length: 1\r\n\r\n1"
    with socket.create_connection(("127.0.0.1", node.http_port)) as connection:
        connection.sendall(head.encode())

    def current_etag() -> str | None:
        return node.request("GET", f"/kv/lost-{by}")[1].get("ETag")

    etag = eventually("the write is applied", current_etag)
    code, response_headers, _ = other.request("PUT", f"/kv/lost-{by}", b"1", headers)
    assert code == 200
    if by == "nothing":
        assert response_headers["ETag"] != etag
        assert "X-Replayed" not in response_headers
    else:
        assert (response_headers["ETag"], response_headers["X-Replayed"]) == (etag, "true")
    assert current_etag() == response_headers["ETag"]
    assert node.request("DELETE", f"/sessions/{session}")[0] == 200


def test_idle_session_expires_after_its_ttl_and_rejects_writes(cluster: Cluster) -> None:
    """It expires on all nodes, not early, and without any request triggering it."""
    node = cluster.nodes[0]
    eventually("no other session is left", lambda: sessions(cluster) == [0, 0, 0])
    session, used_at = "", 0.0

    def use_until_all_have_it() -> bool:
        nonlocal session, used_at
        before, used_at = used_at, time.monotonic()
        if not session or node.request("POST", f"/sessions/{session}/keepalive")[0] != 200:
            assert time.monotonic() > before + 3  # the machine was too slow to renew it
            session = open_session(node, ttl_seconds=3)
        return sessions(cluster) == [1, 1, 1]

    eventually("all nodes have the session", use_until_all_have_it)
    eventually("the session expires", lambda: 0 in sessions(cluster))
    assert time.monotonic() - used_at >= 3
    eventually("it has expired on all nodes", lambda: sessions(cluster) == [0, 0, 0])
    headers = {"X-Session": session, "X-Sequence": "1"}
    for each in cluster.nodes:
        code, _, body = each.request("PUT", "/kv/ended", b"1", headers)
        assert (code, json.loads(body)["code"]) == (410, "session_expired")
    assert node.request("GET", "/kv/ended")[0] == 404
    cluster.wait_until_caught_up()


def test_write_retried_after_a_restore_gets_its_original_response(
    tmp_path: Path, cluster: Cluster
) -> None:
    node = cluster.nodes[1]
    session = open_session(node)
    writes = write_first(node, session)
    backup = tmp_path / "backup"
    run_cli("snapshot", "save", backup, "--endpoints", f"127.0.0.1:{node.http_port}")
    ports = free_ports(2)
    new = NodeProcess("new", (ports[0], ports[1]), tmp_path / "new", [])
    run_cli(
        "snapshot", "restore", backup, "--id", "new", "--port", new.port, "--dir", new.directory
    )
    new.start()
    try:
        eventually("the node is the leader", lambda: (new.status() or {}).get("role") == "leader")
        check_replayed(new, writes)
        headers = {"X-Session": session, "X-Sequence": "4"}
        assert new.request("PUT", "/kv/put", b"4", headers)[0] == 200  # the session is still usable
    finally:
        new.kill()
    assert node.request("DELETE", f"/sessions/{session}")[0] == 200


def run_cli(*arguments: object) -> None:
    """Run a subcommand that must succeed."""
    result = subprocess.run([*command(), *map(str, arguments)], capture_output=True, check=False)
    assert result.returncode == 0, result.stderr


def test_write_retried_after_all_members_were_replaced_gets_its_original_response(
    tmp_path: Path,
) -> None:
    """All nodes are killed and restarted, and then replaced one by one."""
    flags = ("--snapshot-entries", "10")
    with running_cluster(tmp_path, 2, *flags) as cluster:
        old = list(cluster.nodes)
        writes = write_first(old[0], open_session(old[0]))
        cluster.kill_all()
        for node in old:
            node.start()
        cluster.wait_until_healthy()
        check_replayed(old[1], writes)
        compact_logs(cluster)
        ports = free_ports(4)
        for number, leaving in enumerate(old):
            replace(cluster, leaving, (ports[2 * number], ports[2 * number + 1]), *flags)
        assert not {node.node_id for node in old} & {node.node_id for node in cluster.nodes}
        for node in cluster.nodes:
            check_replayed(node, writes)
        cluster.wait_until_caught_up()


def compact_logs(cluster: Cluster) -> None:
    """Write until every node has compacted the current log."""
    before = max(status["applied_index"] for node in cluster.nodes if (status := node.status()))
    node = cluster.nodes[0]

    def is_compacted() -> bool:
        assert node.request("PUT", "/kv/filler", b"x")[0] == 200
        statuses = [node.status() for node in cluster.nodes]
        return all(status and status["first_log_index"] > before for status in statuses)

    eventually("the log is compacted", is_compacted)


def replace(cluster: Cluster, leaving: NodeProcess, ports: tuple[int, int], *flags: str) -> None:
    """Add a new node, which catches up by snapshot, and remove an old one."""
    staying = [node for node in cluster.nodes if node is not leaving]
    peers = [node.address for node in cluster.nodes]
    directory = leaving.directory.with_name(f"{leaving.node_id}-next")
    new = NodeProcess(directory.name, ports, directory, peers, *flags)
    new.start()
    cluster.nodes.append(new)
    cluster.wait_until_healthy()
    assert (new.status() or {})["first_log_index"] > 1  # earlier entries came in a snapshot
    body = json.dumps({"id": leaving.node_id}).encode()
    assert staying[0].request("POST", "/remove", body, timeout=40)[0] == 200
    eventually("the node reports its removal", lambda: is_removed(leaving))
    leaving.kill()
    cluster.nodes.remove(leaving)
    cluster.wait_until_healthy()
