"""The subcommands for issuers, and ``doctor``, on real nodes."""

import json

import pytest

from tests.support.cli.processes import run
from tests.support.cluster.secure import request_as, running_secure_cluster
from tests.support.diagnostics.fixing import wait_for
from tests.support.security.issuer_server import DISCOVERY, KEYS, running_issuer
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_a_restored_node_serves_while_its_issuer_is_slow_and_then_gets_new_keys(tmp_path):
    pki = create_pki(tmp_path / "secure", "node1")
    with running_issuer(tmp_path / "issuer") as issuer, running_secure_cluster(pki, 1) as cluster:
        (node,) = cluster.nodes
        connection = [f"--endpoints=127.0.0.1:{node.http_port}", f"--ca={pki / 'ca.crt'}"]
        connection.append(f"--token-file={pki / 'admin.token'}")

        def anchor(*words, code=0):
            done = run(*map(str, words), *connection)
            assert done.returncode == code, done.stderr
            return (done.stderr if code else done.stdout).decode()

        def drip(handler):
            handler.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            while not issuer.stopped.wait(0.1):
                handler.wfile.write(b" ")

        add = "issuer", "add", "corp", issuer.url, "--audience=anchor"
        (private := tmp_path / "private.json").write_text(json.dumps({"keys": [{"d": "secret"}]}))
        assert "it has a private key" in anchor(*add, "--keys", private, code=2)
        anchor(*add, "--issuer-ca", issuer.ca_file)
        row = anchor("issuer", "list").splitlines()[1].split()
        assert row == [*add[2:4], "anchor", "sub", "1", "fetched", "groups"]
        anchor("user", "grant", "corp:ann", "--admin")
        wait_for(node, "issuers", "pass")
        (backup := tmp_path / "backup").write_bytes(node.request("GET", "/snapshot")[2])

        node.lose_disk()
        issuer.responses[KEYS] = drip
        issuer.paths.clear()
        place = "--id=node1", f"--port={node.port}", f"--dir={node.directory}"
        assert run("snapshot", "restore", str(backup), *place).returncode == 0
        node.start()
        eventually("the node fetches the keys", lambda: KEYS in issuer.paths)
        assert node.request("PUT", "/kv/a", b"1")[0] == 200
        assert "cannot update the keys" not in node.log_path.read_text()  # It is still fetching.
        wait_for(node, "issuers", "fail", "no complete response within 8 s")
        assert issuer.paths == [DISCOVERY, KEYS]

        issuer.responses.clear()
        issuer.rotate("k2")
        assert request_as(node, issuer.signer.token(), "GET", "/users") == 200
        wait_for(node, "issuers", "pass")
        anchor("issuer", "remove", "corp")
        assert request_as(node, issuer.signer.token(), "GET", "/users") == 401


def test_an_issuer_is_added_while_a_member_is_down(tmp_path):
    pki = create_pki(tmp_path / "secure", "node1", "node2", "node3")
    with running_issuer(tmp_path / "issuer") as issuer, running_secure_cluster(pki, 3) as cluster:
        leader = cluster.leader()
        follower, down = (each for each in cluster.nodes if each is not leader)
        down.stop()
        connection = [f"--endpoints=127.0.0.1:{follower.http_port}", f"--ca={pki / 'ca.crt'}"]
        connection.append(f"--token-file={pki / 'admin.token'}")
        add = "issuer", "add", "corp", issuer.url, "--audience=anchor", "--groups-claim=roles"
        for words in (
            (*add, f"--issuer-ca={issuer.ca_file}"),
            ("user", "grant", "corp:ann", "--admin"),
        ):
            done = run(*words, *connection)
            assert done.returncode == 0, done.stderr
        assert request_as(follower, issuer.signer.token(), "GET", "/users") == 200
        down.start()
        cluster.wait_until_healthy()
        assert request_as(down, issuer.signer.token(), "GET", "/users") == 200
