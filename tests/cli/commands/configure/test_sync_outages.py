"""``sync`` outlasts what happens to its cluster."""

import shutil
import signal

import pytest

from anchor.client import Client
from tests.support.agent.syncing import RECORD, as_text, running_sync, text_of, wait_for_text
from tests.support.cli.processes import run
from tests.support.cluster.abandoning import save_backup
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


@pytest.fixture
def cluster(tmp_path):
    with running_cluster(tmp_path / "cluster", 1) as running:
        yield running


def put(node, value):
    with Client(node.url, timeout=60, patience=60) as client:
        return client.put("app/v", value)


def test_sync_waits_at_boot_and_outlasts_an_outage_with_a_compaction(cluster, tmp_path):
    (node,) = cluster.nodes
    first = put(node, "1")
    node.kill()
    with running_sync(node.url, tmp_path, "app/", *as_text(tmp_path), *RECORD) as sync:
        sync.wait_for(node.url.removeprefix("http://"))
        node.start()
        sync.wait_for_write(first)
        sync.process.send_signal(signal.SIGSTOP)
        node.kill()
        node.start()
        put(node, "2")
        put(node, "3")
        compaction = run("compact", "--yes", f"--endpoints={node.url}")
        assert compaction.returncode == 0, compaction.stderr
        sync.process.send_signal(signal.SIGCONT)
        wait_for_text(tmp_path / "reloads", "1\n3\n")
        node.kill()
        sync.process.terminate()
        assert sync.process.wait(60) == -signal.SIGTERM
    assert text_of(tmp_path / "app.txt") == "3\n"


def test_the_file_stays_when_the_data_is_lost_and_follows_a_restore(cluster, tmp_path):
    (node,) = cluster.nodes
    put(node, "saved")
    restore = save_backup(node, tmp_path / "backup")
    last = put(node, "later")
    with running_sync(node.url, tmp_path, "app/", *as_text(tmp_path), *RECORD) as sync:
        sync.wait_for_write(last)
        node.lose_disk()
        node.start()
        sync.wait_for("there are no keys")
        assert text_of(tmp_path / "app.txt") == "later\n"
        node.stop()
        shutil.rmtree(node.directory)
        restore(node.directory)
        node.start()
        wait_for_text(tmp_path / "reloads", "later\nsaved\n")
        sync.wait_for_write(put(node, "new"))


def test_sync_follows_a_token_file_that_is_replaced_after_the_revocation(tmp_path):
    certificates = create_pki(tmp_path / "s", "node1")
    with running_secure_cluster(certificates, 1) as cluster:
        (node,) = cluster.nodes
        old, new = (new_token(node, "app", "app/") for _ in range(2))
        (tmp_path / "token").write_text(old["token"])
        assert node.request("PUT", "/kv/app/v", b"1")[0] == 200
        words = "app/", f"--ca={certificates}/ca.crt", "--token-file=token", *as_text(tmp_path)
        with running_sync(f"localhost:{node.http_port}", tmp_path, *words) as sync:
            wait_for_text(tmp_path / "app.txt", "1\n")
            assert node.request("DELETE", f"/tokens/{old['id']}")[0] == 200
            sync.wait_for("token")
            (tmp_path / "token").write_text(new["token"])
            assert node.request("PUT", "/kv/app/v", b"2")[0] == 200
            wait_for_text(tmp_path / "app.txt", "2\n")
