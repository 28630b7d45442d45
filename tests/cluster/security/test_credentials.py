"""What the subcommands report about credentials, and what they leave in the audit log."""

import json

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.conventions.text import ENCRYPTED_PREFIX
from tests.support.cluster.secure import new_token
from tests.support.etcd.logins import Client, enable_auth
from tests.support.released.running import run_subcommand, single_node
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

WRITES = (
    (["put", "inbox/a", "v"], b""),
    (["txn"], b'{"then": [{"put": "inbox/b", "value": "v"}]}'),
    (["import", "-"], b'{"key": "inbox/c", "value": "v"}\n'),
)


def token_for(node, name, **grants):
    status, _, body = node.request("POST", f"/users/{name}/tokens", json.dumps(grants).encode())
    assert status == 201, body
    return json.loads(body)["token"]


@pytest.mark.parametrize("has_tls", [True, False])
def test_a_user_who_may_only_write_causes_no_denial(tmp_path, monkeypatch, has_tls):
    pki = create_pki(tmp_path / "secure", "node1") if has_tls else None
    with single_node(tmp_path / "data", None, NEWEST_PROTOCOL, pki) as node:
        if not has_tls:
            with Client(f"{node.host}:{node.http_port}") as root:
                enable_auth(root)
                node.token = root.token
        inbox = [{"prefix": "inbox/"}]
        monkeypatch.setenv("ANCHOR_ENDPOINTS", node.url)
        if has_tls:
            monkeypatch.setenv("ANCHOR_CA", str(pki / "ca.crt"))
        monkeypatch.setenv("ANCHOR_TOKEN", token_for(node, "writer", write=inbox, state=True))
        for words, content in WRITES:
            done = run_subcommand(None, *words, stdin=content)
            assert done.returncode == 0, done.stderr
        assert b"anchor_http_refusals_total{" not in node.request("GET", "/metrics")[2]

        assert node.request("PUT", "/kv/inbox/a", ENCRYPTED_PREFIX + b"Cg==")[0] == 200
        monkeypatch.setenv("ANCHOR_TOKEN", token_for(node, "reader", read=inbox, write=inbox))
        assert run_subcommand(None, "put", "inbox/a", "v").returncode == 4


def test_a_subcommand_reports_why_a_certificate_is_rejected(tmp_path):
    pki = create_pki(tmp_path / "secure", "node1")
    assert run_subcommand(None, "secure", "add", pki, "--user=ann").returncode == 0
    with single_node(tmp_path / "data", None, NEWEST_PROTOCOL, pki) as node:
        flags = [f"--endpoints={node.url}", f"--ca={pki}/ca.crt"]
        files = [f"--cert={pki}/user-ann/client.crt", f"--key={pki}/user-ann/client.key"]
        assert b"--token-file" in run_subcommand(None, "get", "k", *flags).stderr
        assert b"user grant ann" in run_subcommand(None, "get", "k", *flags, *files).stderr
        new_token(node, "ann")
        assert node.request("DELETE", "/users/ann")[0] == 200
        new_token(node, "ann")
        error = run_subcommand(None, "get", "k", *flags, *files).stderr
        assert b"use a certificate from after the removal" in error
        assert b"user grant" not in error
