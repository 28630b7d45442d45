"""A secure cluster with encrypted backups is upgraded and downgraded while its members change."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from anchor.backup.locations import age
from tests.support.backup.location_keys import new_identity
from tests.support.cluster.backups import await_archived, exported, put
from tests.support.cluster.processes import Cluster, NodeProcess
from tests.support.cluster.secure import make_secure
from tests.support.cluster.writers import Writers
from tests.support.released.running import only_last, restart
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, only_last]


def test_members_change_during_an_upgrade_and_a_downgrade(tmp_path: Path, sources: Path) -> None:
    """No acknowledged write is lost, and nothing is stored unencrypted."""
    old, new = sources, None
    certificates = create_pki(tmp_path / "secure", "node1", "node2", "node3")
    (archive := tmp_path / "archive").mkdir()
    recipient = f"--backup-recipient={new_identity(tmp_path / 'key')}"
    flags = (
        f"--backup-to={archive}",
        "--backup-continuous",
        "--backup-every=3s",
        "--backup-keep=999",
    )
    with Cluster(tmp_path, 3, *flags, recipient, sources=old) as cluster:
        one, two, three = cluster.nodes
        for node in cluster.nodes:
            make_secure(node, certificates)
        cluster.start()
        await_archived(one)
        credentials = {"tls_context": one.tls_context, "token": one.token}
        with Writers(cluster, 2, "w", pause_seconds=0.1, **credentials) as writers:

            def settle() -> None:
                cluster.wait_until_healthy()
                count = len(writers.acknowledged)
                eventually("writes continue", lambda: len(writers.acknowledged) > count + 2)

            def roll(version: Path | None, *nodes: NodeProcess) -> None:
                for node in nodes:
                    restart(node, version)
                    settle()

            roll(new, one)
            remove_and_add(three, through=two, leader=one)  # Only the leader knows the rule.
            settle()
            roll(new, two, three)

            # The first node has the first turn, and its new host lacks the recipient.
            one.lose_disk()
            one.start_command([*(w for w in one.command_line() if w != recipient), "--replace"])
            settle()
            backups = set(archive.glob("anchor-*"))
            eventually("backups continue", lambda: len({*archive.glob("anchor-*")} - backups) > 1)

            roll(old, one)
            remove_and_add(three, through=two, leader=one)  # Only the follower knows the rule.
            settle()
            roll(old, two, three)

        for node in cluster.nodes:
            lines = node.request("GET", "/kv?prefix=w/", headers={"Accept": "application/x-ndjson"})
            assert keys_in(lines[2].decode()) >= set(writers.acknowledged), node.node_id
        put(one, "last")
        await_archived(one)
    assert keys_in(exported(archive, tmp_path / "key")) >= set(writers.acknowledged)
    for pattern in ("anchor-*", "segments/**/[!.]*"):
        files = filter(Path.is_file, archive.glob(pattern))
        assert {each.read_bytes()[: len(age.MAGIC)] for each in files} == {age.MAGIC}, pattern


def remove_and_add(node: NodeProcess, *, through: NodeProcess, leader: NodeProcess) -> None:
    """Remove a node through a follower, see it rejected with an empty disk, and add it again."""
    post(through, "/leader", id=leader.node_id)
    post(through, "/remove", id=node.node_id)
    node.lose_disk()
    node.log_path.unlink()
    node._peers = [through.address]
    node._flags = tuple(each for each in node._flags if each not in {"--bootstrap-expect", "3"})
    node.start()
    step = f"member add {node.node_id} {node.address}"
    eventually("it is rejected", lambda: step in node.log_path.read_text())
    post(through, "/join", id=node.node_id, addr=node.address)


def post(node: NodeProcess, path: str, **fields: str) -> None:
    status, _, body = node.request("POST", path, json.dumps(fields).encode())
    assert status == 200, body


def keys_in(lines: str) -> set[str]:
    return {json.loads(line).get("key") for line in lines.splitlines()}
