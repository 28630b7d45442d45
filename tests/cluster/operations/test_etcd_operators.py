"""An etcd operator's commands and probes, on real clusters.

Two combinations of client and TLS run by default. ``TEST_ALL_MODES=1`` runs all four.
"""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from contextlib import contextmanager
from itertools import count, product

import grpc
import pytest

from anchor.conventions.numeric_id import numeric_id
from anchor.etcd.health_pb2 import HealthCheckRequest, HealthCheckResponse
from tests.support.cluster.processes import NodeProcess, running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.etcd.servers import program
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

MODES = [("etcdctl", "tls"), ("json", "plain")]
if os.environ.get("TEST_ALL_MODES"):
    MODES = list(product(("etcdctl", "json"), ("tls", "plain")))
in_each_mode = pytest.mark.parametrize("mode", MODES, ids="-".join)
HEALTHY = 200, '{"health":"true","reason":""}'


class Operator:
    """Runs each command with etcdctl or through the JSON gateway, and returns its error or ""."""

    def __init__(self, client, authority):
        self._client, self._authority = client, authority
        self.scheme = "https" if authority else "http"
        self.output = ""

    def etcdctl(self, node, command, user=None):
        line = [program("etcdctl"), "--endpoints", f"{self.scheme}://127.0.0.1:{node.http_port}"]
        line += ["--command-timeout=60s", "--dial-timeout=60s"]
        if self._authority:
            line += ["--cacert", self._authority, "--user", user or f"admin:{node.token}"]
        done = subprocess.run(
            [*line, *command.split()], capture_output=True, text=True, check=False
        )
        self.output = done.stdout + done.stderr
        return self.output if done.returncode else ""

    def run(self, node, command, path, **fields):
        if self._client == "etcdctl":
            return self.etcdctl(node, command)
        status, _, body = node.request("POST", f"/v3/{path}", json.dumps(fields).encode())
        self.output = body.decode()
        return "" if status == 200 else self.output

    def member(self, node, action, member, address=""):
        number = numeric_id(member.node_id)
        command, fields = f"member {action} {number:x}", {"ID": str(number)}
        if address:
            fields["peerURLs"] = [url := f"{self.scheme}://{address}"]
            command += f" --peer-urls={url}"
        return self.run(node, command, f"cluster/member/{action}", **fields)

    def add(self, node, address, *, learner):
        url = f"{self.scheme}://{address}"
        command = f"member add new --peer-urls={url} --learner={learner}"
        return self.run(node, command, "cluster/member/add", peerURLs=[url], isLearner=learner)

    def move_leader(self, node, target):
        number = numeric_id(target.node_id)
        path = "maintenance/transfer-leadership"
        return self.run(node, f"move-leader {number:x}", path, targetID=str(number))

    @contextmanager
    def health_watch(self, node):
        """Yield the stream of a ``grpc.health.v1`` watch that has no credentials."""
        target = f"127.0.0.1:{node.http_port}"
        if self._authority:
            credentials = grpc.ssl_channel_credentials(self._authority.read_bytes())
            channel = grpc.secure_channel(target, credentials)
        else:
            channel = grpc.insecure_channel(target)
        with channel:
            watch = channel.unary_stream(
                "/grpc.health.v1.Health/Watch",
                HealthCheckRequest.SerializeToString,
                HealthCheckResponse.FromString,
            )
            yield watch(HealthCheckRequest(), timeout=240)


@contextmanager
def operated_cluster(directory, mode, size, *flags):
    client, transport = mode
    flags = (*flags, "--request-timeout=30s")
    if transport == "plain":
        with running_cluster(directory, size, *flags) as cluster:
            yield cluster, Operator(client, None)
    else:
        certificates = create_pki(directory / "s", *(f"node{n + 1}" for n in range(size)))
        with running_secure_cluster(certificates, size, *flags) as cluster:
            yield cluster, Operator(client, certificates / "ca.crt")


def members_of(node):
    return {each["id"]: each for each in json.loads(node.request("GET", "/members")[2])["members"]}


def probe(node, target):
    """Send a request without credentials, as the kubelet does."""
    status, _, body = node.request("GET", target, headers={"Authorization": ""})
    return status, body.decode()


@in_each_mode
def test_members_are_changed_and_probed_as_in_etcd(tmp_path, mode):
    with operated_cluster(tmp_path, mode, 3) as (cluster, operator):
        first = cluster.leader()
        second, third = (node for node in cluster.nodes if node is not first)
        assert not operator.move_leader(first, second)
        assert cluster.leader() is second

        # The new URL is listed at once, but the member is reached at the old one until it restarts.
        new_port, unused_port = free_ports(2)
        assert "Peer URLs already exists" in operator.member(first, "update", third, first.address)
        assert not operator.member(first, "update", third, f"127.0.0.1:{new_port}")
        assert not operator.run(third, "member list", "cluster/member/list", linearizable=True)
        assert f"{operator.scheme}://127.0.0.1:{new_port}" in operator.output
        assert third.request("PUT", "/kv/k", b"v")[0] == 200
        third.stop()
        third.port = new_port
        third.start()
        eventually(
            "it has moved", lambda: members_of(first)[third.node_id]["address"] == third.address
        )
        assert "next_address" not in members_of(first)[third.node_id]
        cluster.wait_until_healthy()

        with operator.health_watch(second) as health:
            assert next(health).status == HealthCheckResponse.SERVING
            assert not operator.member(first, "remove", second)
            assert members_of(first).keys() == {first.node_id, third.node_id}
            assert next(health).status == HealthCheckResponse.NOT_SERVING
        assert "member not found" in operator.member(first, "remove", second)
        if not second.token:  # a removed node accepts no login
            assert "was removed" in operator.etcdctl(second, f"snapshot save {tmp_path}/db")

        leader = cluster.leader()
        follower = first if leader is third else third
        error = operator.add(follower, f"127.0.0.1:{unused_port}", learner=True)
        assert f"anchor.pyz --id NAME --host 127.0.0.1 --port {unused_port} --peers " in error
        assert not operator.add(follower, second.address, learner=True)
        assert not members_of(follower)[second.node_id]["voter"]
        assert "bad leader transferee" in operator.move_leader(leader, second)
        eventually("it serves", lambda: probe(second, "/health?exclude=non_learner") == HEALTHY)
        assert {probe(second, p)[0] for p in ("/health", "/readyz", "/readyz/non_learner")} == {503}
        eventually("it is ready", lambda: probe(second, "/readyz?exclude=non_learner")[0] == 200)
        eventually("it is connected", lambda: members_of(follower)[second.node_id]["connected"])
        assert not operator.member(follower, "promote", second)
        assert members_of(follower)[second.node_id]["voter"]

        assert not operator.member(second, "remove", second)
        assert not operator.add(leader, second.address, learner=False)
        assert members_of(leader)[second.node_id]["voter"]

        # Without a quorum, the liveness and startup probes of kubeadm pass and readiness fails.
        second.kill_and_wait()  # before the leader, or it could still help to elect a new one
        leader.kill()
        no_leader = 503, '{"health":"false","reason":"RAFT NO LEADER"}'
        eventually("the leader is lost", lambda: follower.status()["leader_id"] is None)
        assert probe(follower, "/health?serializable=false") == no_leader
        assert probe(follower, "/health?exclude=NOSPACE&serializable=true") == HEALTHY
        for target, status in {
            "/livez": 200,
            "/livez/serializable_read": 200,
            "/readyz": 503,
            "/readyz/linearizable_read": 503,
            "/readyz?exclude=linearizable_read": 200,
        }.items():
            assert (target, probe(follower, target)[0]) == (target, status)
        with operator.health_watch(follower) as health:
            assert next(health).status == HealthCheckResponse.SERVING


def test_the_command_in_the_error_of_member_add_joins_a_learner(tmp_path):
    with running_cluster(tmp_path, 2) as cluster:
        operator, (node, _) = Operator("etcdctl", None), cluster.nodes
        ports = free_ports(2)
        address = f"127.0.0.1:{ports[0]}"
        error = operator.add(node, address, learner=True)
        flags = shlex.split(error.rpartition("anchor.pyz ")[2])
        learner = NodeProcess("NAME", ports, tmp_path / "new", [], *flags)
        cluster.nodes.append(learner)
        learner.start()
        eventually("it has joined", lambda: members_of(node).get("NAME", {}).get("connected"))
        learner.kill()
        eventually("it is down", lambda: not members_of(node)["NAME"]["connected"])
        assert "in sync with leader" in operator.member(node, "promote", learner)
        member = members_of(node)["NAME"]
        assert (member["voter"], member["becomes_voter"]) == (False, False)


@in_each_mode
def test_nospace_alarm_lasts_while_the_node_is_over_quota(tmp_path, mode):
    with operated_cluster(tmp_path, mode, 1, "--quota-bytes=1280KiB") as (cluster, operator):
        (node,) = cluster.nodes
        user = f"app:{new_token(node, 'app', 'app/')['token']}" if node.token else None
        assert not operator.etcdctl(node, "endpoint health", user)
        # The node's estimate can be 1 MiB too high until a flush, so really exceed the quota.
        assert node.request("PUT", "/kv/filler/large", os.urandom(1_500_000))[0] == 200
        keys = count()
        eventually(
            "the quota is exceeded",
            lambda: node.request("PUT", f"/kv/filler/{next(keys)}", b"v")[0] == 507,
        )
        assert "Active Alarm(s): NOSPACE" in operator.etcdctl(node, "endpoint health", user)
        assert not operator.run(node, "alarm list", "maintenance/alarm")
        assert "NOSPACE" in operator.output
        assert not operator.run(node, "endpoint status", "maintenance/status")
        assert f"memberID:{numeric_id('node1')} alarm:NOSPACE" in operator.output
        assert probe(node, "/health") == (503, '{"health":"false","reason":"ALARM NOSPACE"}')
        assert probe(node, "/health?serializable=true")[0] == 503
        assert probe(node, "/health?exclude=CORRUPT&exclude=NOSPACE") == HEALTHY
        assert probe(node, "/livez")[0] == probe(node, "/readyz")[0] == 200

        assert not operator.etcdctl(node, "del --prefix filler/")
        alarm = {"action": "DEACTIVATE", "memberID": str(numeric_id("node1")), "alarm": "NOSPACE"}
        eventually(
            "the alarm has ended",
            lambda: not operator.run(node, "alarm disarm", "maintenance/alarm", **alarm),
        )
        assert not operator.etcdctl(node, "endpoint health", user)
        assert node.request("PUT", "/kv/k", b"v")[0] == 200
