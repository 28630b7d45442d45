"""Causes each problem on a real cluster, and fixes it with the command that ``doctor`` gives."""

import json
import os
import re
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from anchor.conventions.protocols import BASE_PROTOCOL, NEWEST_PROTOCOL
from anchor.raft import Configuration, Member
from anchor.security import pki_directory
from anchor.security.certificates import CERTIFICATE_DAYS
from anchor.storage import DataDirectory
from anchor.storage.directory import APPLIED_FILE
from tests.support.backup.replay_archives import alter
from tests.support.cluster.backups import await_archived, endpoints, run_cli
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.processes import (
    Cluster,
    NodeProcess,
    bootstrap_single_node,
    running_cluster,
)
from tests.support.cluster.secure import new_token, request_as, running_secure_cluster
from tests.support.cluster.shims import compile_shim
from tests.support.cluster.small_disk import mounted
from tests.support.diagnostics.fixing import (
    EXPECTED,
    apply,
    doctor,
    examine,
    failing,
    plans_of,
    problems_in,
    wait_for,
)
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@contextmanager
def managed(cluster):
    try:
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def test_a_node_that_has_applied_nothing_can_be_examined(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        for node in cluster.nodes:
            node.kill_and_wait()  # before its state is flushed
        (node.directory / APPLIED_FILE).unlink(missing_ok=True)  # or a start replays the log
        node.start()
        assert eventually("the node responds", node.status)["applied_index"] == 0
        assert "quorum" in failing(node)
        assert node.status()


def test_members_that_are_down_and_a_lost_quorum(tmp_path):
    with running_cluster(tmp_path, 3) as cluster:
        one, two, three = cluster.nodes
        three.pause()
        assert wait_for(one, "members", "warn", "cannot reach")["members"] == ["node3"]
        three.kill()
        spare = wait_for(one, "spare_members", "warn")
        wait_for(one, "quorum", "pass")
        assert failing(one) == EXPECTED | {"members", "spare_members"}

        two.kill()
        quorum = wait_for(one, "quorum", "fail", "only 1 of 3 voters")
        done = doctor(reversed(cluster.nodes))
        assert done.returncode == 1
        findings = re.findall(rb"^(?:PASS|WARN|FAIL)  \w+", done.stdout, re.MULTILINE)
        assert findings[-1] == b"FAIL  quorum"
        assert done.stdout.endswith(b"not checked: node2, node3\n")

        apply(quorum, cluster)
        wait_for(one, "quorum", "pass")
        apply(spare, cluster)
        cluster.wait_until_healthy()
        assert failing(one) == EXPECTED


def test_too_few_voters(tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        [one] = cluster.nodes
        finding = wait_for(one, "spare_members", "warn", "with 1 voter")
        two, three = (
            NodeProcess(name, free_ports(2), tmp_path / name, [one.address], "--learner")
            for name in ("node2", "node3")
        )
        cluster.nodes += [two, three]
        (plan,) = plans_of(finding["command"])
        assert not Path(plan.settings.directory).exists()
        assert {plan.settings.port, plan.settings.http_port}.isdisjoint({one.port, one.http_port})
        # The suggested ports may belong to another test.
        ports = f"--port {two.port} --http-port {two.http_port}"
        finding["command"], count = re.subn(
            r"--port \d+ --http-port \d+", ports, finding["command"]
        )
        assert count == 1
        apply(finding, cluster)
        wait_for(one, "spare_members", "warn", "with 2 voters")
        three.start()
        eventually(
            "the learner has joined", lambda: (three.status() or {}).get("role") == "learner"
        )
        apply(wait_for(one, "spare_members", "warn"), cluster)
        wait_for(one, "spare_members", "pass", "1 more voter may fail")

        # The subcommand prefers the findings of a node that has a quorum.
        assert one.request("POST", "/remove", b'{"id": "node3"}')[0] == 200
        wait_for(three, "quorum", "fail", "was removed")
        assert json.loads(doctor([three, one], "--json").stdout)["node_id"] == "node1"


def test_a_wrong_clock_a_slow_disk_and_lag(tmp_path):
    libraries = (compile_shim(name, tmp_path) for name in ("clock_jumps", "fsync_faults"))
    clock, fault = HostClock(tmp_path / "clock", 0), tmp_path / "fault"
    with managed(Cluster(tmp_path, 3)) as cluster:
        one, two, three = cluster.nodes
        one.start()
        two.start()
        three.start(
            LD_PRELOAD=":".join(map(str, libraries)),
            CLOCK_OFF_BY=str(clock.path),
            FSYNC_FAULT=str(fault),
        )
        cluster.wait_until_healthy()

        clock.set(-300)
        assert wait_for(one, "clock_skew", "warn", "5.0 min behind")["members"] == ["node3"]
        clock.set(5)
        assert wait_for(three, "clock_skew", "warn", "s ahead of")["members"] == ["node3"]
        clock.set(0)
        wait_for(one, "clock_skew", "pass")

        fault.write_text("slow 110")
        slow = wait_for(one, "disk_latency", "warn")
        assert slow["members"] == ["node3"]

        fault.write_text("hang")
        eventually("a write commits", lambda: one.request("PUT", "/kv/a", b"1")[0] == 200)
        eventually("another does", lambda: one.request("PUT", "/kv/a", b"2")[0] == 200)

        def lags():
            findings = {each["check"]: each for each in problems_in(examine(one))}
            return "lag" in findings and findings

        findings = eventually("the member lags", lags)
        assert (findings["lag"]["members"], findings["disk_latency"]["result"]) == (
            ["node3"],
            "fail",
        )

        fault.unlink()
        (volume := tmp_path / "faster disk").mkdir()
        apply(slow, cluster, VOLUME=volume)
        assert (volume / "node3").is_dir()
        cluster.wait_until_healthy()
        assert failing(one) == EXPECTED


def test_a_full_disk(tmp_path):
    disk = tmp_path / "small"
    with (
        mounted(disk, "-t", "tmpfs", "-o", "size=64m", "tmpfs"),
        managed(Cluster(tmp_path, 1)) as cluster,
    ):
        [node] = cluster.nodes
        node.directory = disk / "node1"
        cluster.start()
        wait_for(node, "disk_space", "pass")

        def leave(share_of_reserve):
            with (disk / "filler").open("ab") as filler:
                wanted = share_of_reserve * node.status()["disk"]["reserve_bytes"]
                filler.write(bytes(shutil.disk_usage(disk).free - int(wanted)))

        eventually("the ballast is allocated", lambda: shutil.disk_usage(disk).used >= 4 << 20)
        leave(1.9)
        wait_for(node, "disk_space", "warn", "nearly full")
        leave(0.7)
        apply(wait_for(node, "disk_space", "fail", "rejects writes"), cluster, VOLUME=tmp_path)
        assert "disk_space" not in failing(node)


def test_an_exceeded_quota(tmp_path):
    with managed(Cluster(tmp_path, 1, "--bootstrap-expect", "1")) as cluster:
        [node] = cluster.nodes
        bootstrap_single_node(node)
        node.start()
        cluster.wait_until_healthy()
        for number in range(4):
            assert node.request("PUT", f"/kv/{number}", os.urandom(1 << 20))[0] == 200
        node.stop()  # the size is exact once the data is in tables
        node._flags += ("--quota-bytes", "4350KiB")
        node.start()
        cluster.wait_until_healthy()
        assert "quota" in failing(node), node.status()["disk"]
        wait_for(node, "quota", "warn")
        assert node.request("PUT", "/kv/more", os.urandom(3 << 19))[0] == 200
        apply(wait_for(node, "quota", "fail", "rejects writes"), cluster)
        assert "quota" not in failing(node)
        assert node.request("PUT", "/kv/last", b"fits")[0] == 200


def test_a_cluster_whose_protocol_is_too_old(tmp_path):
    with managed(Cluster(tmp_path, 2)) as cluster:
        members = {each.node_id: Member(each.node_id, each.address) for each in cluster.nodes}
        old = Configuration(members, frozenset(members), protocol_version=BASE_PROTOCOL - 1)
        for each in cluster.nodes:
            with closing(DataDirectory.open(each.directory, each.node_id)) as directory:
                directory.bootstrap("c", old)
        node, other = cluster.nodes
        node.start()
        eventually("it responds", node.status)
        wait_for(node, "versions", "fail", "return this node to its release")
        other.start()
        wait_for(node, "versions", "pass", f"protocol {NEWEST_PROTOCOL}")


@contextmanager
def distant_node2(tmp_path, size=2, delay="0.105"):
    """Yield a cluster that is not started yet, and the process of the slow link to node2."""
    cluster = Cluster(tmp_path, size)
    far = cluster.nodes[1]
    relay = [sys.executable, "-m", "tests.transport.relay", str(far.port), "1000000", delay]
    with (
        subprocess.Popen(relay, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as link,
        managed(cluster),
    ):
        far._flags += ("--advertise", f"127.0.0.1:{int(link.stdout.readline())}")
        yield cluster, link


def test_a_delay_that_is_over_causes_no_warning_about_round_trips(tmp_path):
    with distant_node2(tmp_path) as (cluster, link):
        cluster.start()
        wait_for(cluster.nodes[0], "round_trips", "warn")
        link.stdin.write(b"0\n")
        link.stdin.flush()
        link.stdout.readline()
        assert "round_trips" not in failing(cluster.nodes[0])


def test_a_far_leader(tmp_path):
    with distant_node2(tmp_path, 3, "0.08") as (cluster, _):
        one, _, three = cluster.nodes
        cluster.start()
        apply({"command": f"anchor.pyz leader transfer node2 --endpoints {one.url}"}, cluster)
        apply(wait_for(one, "far_leader", "warn", "the leader, node2,"), cluster)
        wait_for(one, "far_leader", "pass", "reaches a majority")
        assert cluster.leader() in (one, three)


def test_a_removed_voter_is_reported_until_it_is_replaced(tmp_path):
    with running_cluster(tmp_path, 3, "--remove-dead-after", "3s") as cluster:
        one, two, three = cluster.nodes
        three.kill_and_wait()
        wait_for(one, "vacancies", "warn", "node3 was removed automatically")
        for node in (one, two):
            node.stop()
            node.start()
            eventually("the node responds", node.status)
        wait_for(two, "vacancies", "warn", "2 of 3 voters")
        four = NodeProcess("node4", free_ports(2), tmp_path / "node4", [one.address])
        cluster.nodes.append(four)
        four.start()
        wait_for(one, "vacancies", "pass", "no automatically removed voter")


def test_a_distant_voter_and_settings_that_differ(tmp_path):
    with distant_node2(tmp_path) as (cluster, _):
        near, far = cluster.nodes
        far._flags += ("--history", "1h", "--remove-dead-after", "36h")
        cluster.start()
        assert "--history is " in wait_for(near, "settings", "warn", "--history")["message"]
        wait_for(near, "settings", "warn", "--remove-dead-after is unset on node1 but 36h on node2")

        apply(wait_for(near, "round_trips", "warn", "from node1 to node2"), cluster)
        cluster.wait_until_healthy()
        wait_for(near, "round_trips", "warn")
        for _ in range(2):
            for finding in problems_in(examine(near)):
                if finding["check"] == "settings":
                    apply(finding, cluster)
                    cluster.wait_until_healthy()
                    break
        wait_for(near, "round_trips", "pass", "the slowest takes")
        assert failing(near) == EXPECTED | {"spare_members"}


def test_an_expiring_certificate_and_the_permission(tmp_path):
    certificates = create_pki(tmp_path / "secure", "node1")

    def issue(days_left):
        issued = datetime.now(UTC) - timedelta(days=CERTIFICATE_DAYS - days_left)
        pair = pki_directory._load_ca(certificates).for_node("node1", now=issued)
        (certificates / "node1" / "node.key").write_bytes(pair.key)
        (certificates / "node1" / "node.crt").write_bytes(pair.certificate)

    issue(20)
    with running_secure_cluster(certificates, 1) as cluster:
        [node] = cluster.nodes
        finding = wait_for(node, "certificates", "warn", "node1/node.crt expires in 20 days")
        issue(3)
        wait_for(node, "certificates", "fail")
        apply(finding, cluster)
        wait_for(node, "certificates", "pass")

        tokens = (new_token(node, "app", ""), new_token(node, "monitor", sees_state=True))
        assert [request_as(node, each["token"], "GET", "/doctor") for each in tokens] == [403, 200]
        assert request_as(node, "", "GET", "/doctor") == 401

        other_ca = create_pki(tmp_path / "other", "node1") / "ca.crt"
        done = doctor([node], "--json", "--ca", other_ca, "--timeout", "2s")
        [finding] = json.loads(done.stdout)["findings"]
        assert (done.returncode, finding["check"]) == (1, "connection")
        assert "--ca" in finding["command"]

        clock = HostClock(tmp_path / "clock", (CERTIFICATE_DAYS + 1) * 86_400)
        shim = {
            "LD_PRELOAD": str(compile_shim("clock_jumps", tmp_path)),
            "CLOCK_OFF_BY": str(clock.path),
        }
        done = doctor([node], "--ca", certificates / "ca.crt", "--timeout", "2s", **shim)
        assert done.stdout.startswith(b"FAIL  certificates  no node responds"), done


def test_backups_that_fail_or_are_overdue(tmp_path):
    location, clock = tmp_path / "not mounted", HostClock(tmp_path / "clock", 0)
    shim = {
        "LD_PRELOAD": str(compile_shim("clock_jumps", tmp_path)),
        "CLOCK_OFF_BY": str(clock.path),
    }
    flags = ("--backup-to", str(location), "--backup-every", "1s", "--backup-then", "false")
    with running_cluster(tmp_path, 1, *flags) as cluster:
        [node] = cluster.nodes
        apply(wait_for(node, "backups", "fail", "cannot use"), cluster)
        finding = wait_for(node, "backups", "fail", "--backup-then command fails")

        started = tmp_path / "started"
        hanging = f"sh -c 'touch {started}; exec sleep 600'"
        apply(finding, cluster, shim, BACKUP_THEN=hanging)
        eventually("the command hangs", started.exists)
        assert "backups" not in failing(node)
        clock.set(3 * 3600)
        apply(wait_for(node, "backups", "warn", "3.0 h old"), cluster, BACKUP_THEN="true")
        wait_for(node, "backups", "pass", "the newest backup is")


def test_an_archive_that_falls_behind(tmp_path):
    (location := tmp_path / "backups").mkdir()
    with running_cluster(
        tmp_path, 1, "--backup-to", str(location), "--backup-continuous"
    ) as cluster:
        [node] = cluster.nodes
        wait_for(node, "archive", "pass", "up to date")
        location.rename(elsewhere := tmp_path / "elsewhere")
        location.write_text("not a directory")
        assert node.request("PUT", "/kv/a", b"1")[0] == 200
        apply(wait_for(node, "archive", "warn", "is behind"), cluster, BACKUP_TO=elsewhere)
        wait_for(node, "archive", "pass", "up to date")


def test_an_archive_that_does_not_restore_and_a_missing_mount(tmp_path):
    (location := tmp_path / "backups").mkdir()
    flags = f"--backup-to={location}", "--backup-continuous", "--backup-verify-every=2s"
    with running_cluster(tmp_path, 1, *flags) as cluster:
        [node] = cluster.nodes
        wait_for(node, "restore", "pass", "a restore succeeded")
        assert node.request("PUT", "/kv/a", b"1")[0] == 200
        await_archived(node)
        alter(segment := max(location.rglob("*.segment")))
        wait_for(node, "restore", "fail", segment.name)
        assert b"\nanchor_archive_restore_failing 1" in node.request("GET", "/metrics")[2]
        status = run_cli("status", "--endpoints", endpoints(cluster))
        assert "RESTORE CHECK" in status.stdout
        assert "the restore check failed" in status.stderr

        node.stop()
        location.rename(tmp_path / "unmounted")
        location.mkdir()
        node.start()
        eventually("the node responds", node.status)
        finding = wait_for(node, "backups", "fail", "no longer has this cluster's earlier backups")
        assert not [*location.iterdir()]
        apply(finding, cluster)
        wait_for(node, "backups", "pass", "the newest backup is")
        wait_for(node, "restore", "pass", "a restore succeeded")
