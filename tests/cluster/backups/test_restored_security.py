"""A restored node is as closed as the cluster that its data came from."""

import shutil

import pytest

from anchor.etcd.snapshot.snapshot_pb2 import User
from anchor.security.tls_marker import requires_tls
from tests.support.cli.processes import run
from tests.support.cluster.backups import await_archived
from tests.support.cluster.passwords import etcdctl, log_in, provision
from tests.support.cluster.processes import Cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.etcd.snapshot_databases import put, snapshot
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def flags_of(node):
    ports = f"--port={node.port}", f"--http-port={node.http_port}"
    return f"--id={node.node_id}", f"--dir={node.directory}", *ports


def restore(source, node):
    shutil.rmtree(node.directory, ignore_errors=True)
    done = run("snapshot", "restore", str(source), *flags_of(node))
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


def restart(node, *flags):
    def is_ready():
        try:
            return node.request("GET", "/readyz")[0] == 200
        except OSError:
            return False

    if node.process:
        node.stop()
    node._flags = flags
    node.start()
    eventually("the node is ready", is_ready)


def test_every_backup_of_a_strict_cluster_starts_without_tls_only_on_request(tmp_path):
    certificates, archive = create_pki(tmp_path / "secure", "node1"), tmp_path / "archive"
    archive.mkdir()
    flags = f"--backup-to={archive}", "--backup-continuous"
    with running_secure_cluster(certificates, 1, *flags) as cluster:
        (node,) = cluster.nodes
        assert node.request("PUT", "/kv/k", b"v")[0] == 200
        await_archived(node)
        (tmp_path / "saved").write_bytes(node.request("GET", "/snapshot")[2])
        node.stop()
    scheduled = min(archive.glob("anchor-*.backup"))
    copy = shutil.copy(scheduled, tmp_path / "copy")
    assert b'"requires_tls": true' in scheduled.read_bytes()

    with Cluster(tmp_path / "new", 1) as cluster:
        (node,) = cluster.nodes
        for source in (tmp_path / "saved", copy, scheduled, archive):
            assert "starts only with --secure" in restore(source, node)
            refused = run(*flags_of(node))
            assert refused.returncode
            assert b"--insecure" in refused.stderr
        members = f"--members={node.node_id}={node.address}"
        assert run("recover", f"--dir={node.directory}", members, "--yes").returncode == 0
        assert requires_tls(node.directory)

        restart(node, "--insecure")
        assert node.request("GET", "/kv/k")[2] == b"v"
        (tmp_path / "plain").write_bytes(node.request("GET", "/snapshot")[2])
        node.stop()
        restore(tmp_path / "plain", node)
        assert not requires_tls(node.directory)


def test_a_root_from_etcd_without_a_password_is_rescued_while_the_cluster_stays_closed(tmp_path):
    root = User(name=b"root", roles=[b"root"])
    root.options.no_password = True
    (tmp_path / "etcd.db").write_bytes(snapshot([put(2, b"k")], users=[root], has_auth=True))
    rescue = create_pki(tmp_path / "rescue", "node1")
    admin = f"--user=admin:{(rescue / 'admin.token').read_text().strip()}"
    with Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        assert "Recovering a lost root password" in restore(tmp_path / "etcd.db", node)
        restart(node)
        assert node.request("GET", "/kv/k")[0] == 401

        restart(node, f"--secure={rescue / 'node1'}", "--secure-mode=permissive")
        eventually("the token is active", lambda: "created the token" in node.log_path.read_text())
        assert node.request("GET", "/kv/k")[0] == 401
        etcdctl(node, f"{admin} user passwd root --interactive=false", typed="pw\n")

        restart(node)
        provision(node, "--user=root:pw user delete admin")
        as_root = {"Authorization": f"Bearer {log_in(node, 'root')}"}
        assert node.request("GET", "/kv/k", b"", as_root)[2] == b"v"
        (tmp_path / "saved").write_bytes(node.request("GET", "/snapshot", b"", as_root)[2])
        node.stop()
        restore(tmp_path / "saved", node)
        assert not requires_tls(node.directory)
