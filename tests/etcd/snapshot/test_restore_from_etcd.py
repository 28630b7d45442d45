"""Restores snapshots of a real etcd, and compares the new cluster with that etcd.

``ETCD_SUITES=forky`` takes etcd from other Debian suites, separated by spaces.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from tests.support.cli.import_samples import run_workload
from tests.support.cli.processes import run
from tests.support.cluster import passwords
from tests.support.cluster.processes import Cluster
from tests.support.cluster.secure import make_secure
from tests.support.etcd.servers import LOGIN_TIMEOUT, Stubs, program, running_etcd
from tests.support.etcd.snapshot_databases import keys_of, restored_state, ttls_of
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

SUITES = os.environ.get("ETCD_SUITES", "bookworm trixie").split()
newest_only = pytest.mark.parametrize("source", SUITES[-1:], indirect=True)

EVERYTHING = pb.RangeRequest(key=b"\0", range_end=b"\0")
HELD, NEGATIVE, EMPTY, REVOKED = 11, -12, 13, 14
ACCOUNTS = [
    "user add root:rootpassword",
    "user grant-role root root",
    "role add app",
    "role grant-permission app --prefix readwrite app/",
    "role grant-permission app read config",
    "role grant-permission app read m p",
    "role add system:nöde/a",
    "role add .odd",
    "user add billing:pässword",
    "user grant-role billing app",
    "user grant-role billing system:nöde/a",
    "user grant-role billing .odd",
    "user add admin:secret",
    "user add team/by:certificate --no-password",
    "auth enable",
]


class Source(NamedTuple):
    """The files of an etcd, and what it held."""

    snapshot: Path
    keys: pb.RangeResponse
    leases: dict[int, tuple[int, list[bytes]]]
    last_revision: int  # etcd went on after the snapshot
    database: Path
    last_keys: pb.RangeResponse


def leases_of(server):
    leases = {}
    for each in server.call(pb.LeaseLeasesRequest()).leases:
        lease = server.call(pb.LeaseTimeToLiveRequest(ID=each.ID, keys=True))
        leases[each.ID] = lease.grantedTTL, sorted(lease.keys)
    return leases


@pytest.fixture(scope="module", params=SUITES)
def source(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp("etcd")
    snapshot = directory / "snapshot.db"
    with running_etcd(
        directory / "data", program("etcd", request.param), "--bcrypt-cost=4"
    ) as etcd:

        def etcdctl(*arguments):
            command = [program("etcdctl", request.param), "--endpoints", etcd.address, *arguments]
            subprocess.run([*command, LOGIN_TIMEOUT], capture_output=True, check=True)

        run_workload(etcd, random.Random(1), keys=1000)
        for lease in (HELD, NEGATIVE, EMPTY, REVOKED):
            etcd.call(pb.LeaseGrantRequest(ID=lease, TTL=3000 + lease))
        for key, lease in [
            (b"held/1", HELD),
            (b"held/2", NEGATIVE),
            (b"held/2", HELD),
            (b"negative", NEGATIVE),
            (b"detached", HELD),
            (b"detached", 0),
            (b"revoked", REVOKED),
        ]:
            etcd.call(pb.PutRequest(key=key, value=b"v", lease=lease))
        etcd.call(pb.LeaseRevokeRequest(ID=REVOKED))
        keys, leases = etcd.call(EVERYTHING), leases_of(etcd)
        for line in ACCOUNTS:
            etcdctl(*line.split())
        etcdctl("--user=root:rootpassword", "snapshot", "save", str(snapshot))
        etcdctl("--user=root:rootpassword", "auth", "disable")
        for _ in range(5):
            etcd.call(pb.PutRequest(key=b"later", value=b"v"))
        last = etcd.call(EVERYTHING)
    return Source(
        snapshot, keys, leases, last.header.revision, directory / "data/member/snap/db", last
    )


@contextmanager
def restored(file, directory, members, certificates=None):
    """Restore as the manual says, and yield the report and the running cluster."""
    cluster = Cluster(directory, members)
    first = cluster.nodes[0]
    options = ["--id", first.node_id, "--dir", str(first.directory), "--host", first.host]
    options += ["--port", str(first.port), "--http-port", str(first.http_port)]
    result = run("snapshot", "restore", str(file), *options)
    assert result.returncode == 0, result.stderr
    try:
        for node in cluster.nodes:
            if certificates:
                make_secure(node, certificates)
            node.start()
        if not certificates:
            disable_authentication(cluster)
        cluster.wait_until_healthy()
        yield result.stdout.decode(), cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


def disable_authentication(cluster):
    """Check that every node requires a login, and then open the cluster as root."""
    for node in cluster.nodes:
        read = partial(passwords.etcdctl, node, "get held/1")
        eventually("it rejects a read", lambda read=read: "user name is empty" in read())
    disable = partial(passwords.etcdctl, cluster.nodes[0], "--user=root:rootpassword auth disable")
    eventually("the cluster is open", lambda: not disable().startswith("failed"))


def client_of(node):
    return Stubs(f"{node.host}:{node.http_port}")


def first_watch_result(server, start_revision):
    """Return the first response that has events or cancels the watch."""
    create = pb.WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=start_revision)
    with grpc.insecure_channel(server.address) as channel:
        watch = channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            pb.WatchRequest.SerializeToString,
            pb.WatchResponse.FromString,
        )
        responses = watch(iter([pb.WatchRequest(create_request=create)]), timeout=60)
        return next(each for each in responses if each.events or each.canceled)


@newest_only
def test_three_nodes_continue_with_the_keys_revisions_and_leases_of_etcd(source, tmp_path):
    with restored(source.snapshot, tmp_path, 3) as (report, cluster):
        assert f"as of etcd's revision {source.keys.header.revision}." in report
        assert f"Restored {source.keys.count} keys, {len(source.leases)} lease" in report
        assert "Authentication stays enabled." in report
        for node in cluster.nodes:
            with client_of(node) as server:
                actual = server.call(EVERYTHING)
                assert actual.kvs == source.keys.kvs
                assert actual.header.revision > source.last_revision
                assert leases_of(server) == source.leases
                saved = source.keys.header.revision
                for revision in (2, saved, saved + 1, source.last_revision + 1):
                    assert first_watch_result(server, revision).compact_revision > revision
                with pytest.raises(EtcdError, match="compacted"):
                    server.call(pb.RangeRequest(key=b"held/1", revision=saved))

        with client_of(cluster.nodes[2]) as server:
            old = next(each for each in source.keys.kvs if each.key == b"detached")
            unchanged = pb.Compare(
                key=old.key, target=pb.Compare.MOD, mod_revision=old.mod_revision
            )
            put = pb.RequestOp(request_put=pb.PutRequest(key=old.key, value=b"new"))
            assert server.call(pb.TxnRequest(compare=[unchanged], success=[put])).succeeded
            (event,) = first_watch_result(server, actual.header.revision + 1).events
            assert (event.kv.create_revision, event.kv.version) == (old.create_revision, 3)
            server.call(pb.LeaseRevokeRequest(ID=HELD))
            remaining = {each.key for each in server.call(EVERYTHING).kvs}
            assert {each.key for each in source.keys.kvs} - remaining == {b"held/1", b"held/2"}
        cluster.wait_until_caught_up()


@newest_only
def test_users_keep_their_passwords_and_permissions(source, tmp_path):
    certificates = create_pki(tmp_path / "secure", "node1")
    with restored(source.snapshot, tmp_path, 1, certificates=certificates) as (report, cluster):

        def etcdctl(user, line):
            command = [program("etcdctl"), f"--cacert={certificates / 'ca.crt'}", f"--user={user}"]
            command += [f"--endpoints=https://127.0.0.1:{cluster.nodes[0].http_port}"]
            command += [LOGIN_TIMEOUT, "--command-timeout=60s", *line.split()]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            return result.stderr if result.returncode else result.stdout

        assert etcdctl("billing:pässword", f"put app/x 1 --lease={EMPTY:x}") == "OK\n"
        assert etcdctl("billing:pässword", "get config") == ""
        assert "permission denied" in etcdctl("billing:pässword", "put config 1")
        assert "permission denied" in etcdctl("billing:pässword", "get negative")
        for user in ("billing:password", "admin:secret", "team/by:certificate:x"):
            assert "authentication failed" in etcdctl(user, "get app/x")
        assert "system:nöde/a" in etcdctl("root:rootpassword", "user get billing")
        assert {"billing", "team/by:certificate"} < {
            *etcdctl("root:rootpassword", "user list").split()
        }
    assert [line.split(": ")[0] for line in report.splitlines()[2:]] == [
        "Omitted the role '.odd'",
        "Omitted the permission of the role 'app' from 'm' to 'p'",
        "Omitted the user 'admin'",
        "Omitted the role '.odd' of the user 'billing'",
    ]


def test_info_describes_the_snapshot(source):
    fields = json.loads(run("snapshot", "info", str(source.snapshot), "--json").stdout)
    assert len(fields.pop("omitted")) == 4
    assert fields.pop("warnings") == []
    assert fields == {
        "format": "etcd",
        "revision": source.keys.header.revision,
        "keys": source.keys.count,
        "leases": len(source.leases),
        "users": 4,
        "roles": 3,
        "auth_enabled": True,
        "hash_verified": True,
        "bytes": source.snapshot.stat().st_size,
    }


def test_snapshot_and_database_of_a_stopped_member_give_the_keys_of_etcd(source, tmp_path):
    for file, expected in ((source.snapshot, source.keys), (source.database, source.last_keys)):
        machine = restored_state(file, tmp_path / file.name, skip_hash_check=file.name == "db")
        assert keys_of(machine) == list(expected.kvs)
        assert machine.revision == expected.header.revision
        assert ttls_of(machine) == {lease: ttl for lease, (ttl, _) in source.leases.items()}


@newest_only
def test_revision_that_etcdutl_has_bumped_is_kept(source, tmp_path):
    """The bump leaves an empty record, and a revision above that of every key."""
    bump, directory = 10**15, tmp_path / "etcd"
    command = [program("etcdutl", SUITES[-1]), "snapshot", "restore", str(source.snapshot)]
    command += [f"--data-dir={directory}", f"--bump-revision={bump}", "--mark-compacted"]
    subprocess.run(command, capture_output=True, check=True)
    machine = restored_state(directory / "member/snap/db", tmp_path / "new", skip_hash_check=True)
    assert keys_of(machine) == list(source.keys.kvs)
    assert machine.revision == bump + source.keys.header.revision
