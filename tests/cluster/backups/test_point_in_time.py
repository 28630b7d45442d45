"""From a real cluster's archive to a new cluster, and back into the running one."""

import json
from datetime import UTC, datetime

import pytest

from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import run
from tests.support.cluster.backups import await_archived
from tests.support.cluster.secure import new_token, request_as, running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_a_mistake_is_repaired_from_an_encrypted_archive_in_s3(tmp_path, s3):
    certificates, key = create_pki(tmp_path / "secure", "node1"), tmp_path / "key"
    flags = f"--backup-to={s3.address}", f"--backup-recipient={new_identity(key)}"
    with running_secure_cluster(certificates, 1, *flags, "--backup-continuous") as cluster:
        (node,) = cluster.nodes
        connection = {"ANCHOR_CA": str(certificates / "ca.crt"), "ANCHOR_TOKEN": node.token}
        connection["ANCHOR_ENDPOINTS"] = f"localhost:{node.http_port}"

        def anchor(*words):
            done = run(*words, f"--identity={key}", **connection, **s3.server.environment)
            assert done.returncode == 0, done.stderr
            return done.stdout.decode()

        def values():
            responses = [node.request("GET", f"/kv/app/{name}") for name in "ab"]
            return [body if status == 200 else None for status, _, body in responses]

        await_archived(node)
        kept, revoked, removed = (new_token(node, name, "app/") for name in ("ann", "ann", "bob"))
        assert request_as(node, kept["token"], "PUT", "/kv/app/a", "good") == 200
        good_time = datetime.now(UTC).isoformat()
        for name in "ab":
            assert request_as(node, removed["token"], "PUT", f"/kv/app/{name}", "bad") == 200
        assert node.request("DELETE", f"/tokens/{revoked['id']}")[0] == 200
        assert node.request("DELETE", "/users/bob")[0] == 200
        rotated = new_token(node, "ann", "app/")
        assert node.request("PUT", "/kv/other", b"")[0] == 200
        compaction = json.dumps({"revision": node.status()["revision"]}).encode()
        assert node.request("POST", "/compact", compaction)[0] == 200
        await_archived(node)

        lines = anchor("log", "app/", "--json", "--archive", s3.address).splitlines()
        assert [json.loads(line)["author"] for line in lines] == ["ann", "bob", "bob"]
        newest_of_ann = "--author", "ann", "--limit", "1", "--archive", s3.address
        assert anchor("log", "app/", "--json", *newest_of_ann).splitlines() == lines[:1]
        anchor("revert", "app/", "--to", good_time, "--archive", s3.address, "--yes")
        assert values() == [b"good", None]
        old_revision = node.status()["revision"]
        node.stop()

        node.directory = tmp_path / "new"
        ports = f"--port={node.port}", f"--http-port={node.http_port}"
        restore = "snapshot", "restore", s3.address, "--to", good_time, "--id=node1", *ports
        assert "without 2 tokens" in anchor(*restore, f"--dir={node.directory}")
        node.start()
        eventually("the restored node is ready", cluster.is_healthy)
        assert values() == [b"good", None]
        assert node.request("GET", "/kv/other")[0] == 404
        tokens = kept["token"], revoked["token"], removed["token"]
        assert [request_as(node, each, "PUT", "/kv/app/c") for each in tokens] == [200, 401, 401]
        assert request_as(node, rotated["token"], "PUT", "/kv/app/c") == 200
        assert node.request("GET", "/users/bob")[0] == 404
        assert request_as(node, kept["token"], "PUT", "/kv/other") == 403
        assert node.status()["revision"] > old_revision
        await_archived(node)

        clusters = json.loads(anchor("snapshot", "info", s3.address, "--json"))["clusters"]
        assert [each["verified"] for each in clusters] == [True, True]
        lines = anchor("export", "--archive", s3.address).splitlines()
        assert [json.loads(line)["key"] for line in lines] == ["app/a", "app/c"]
