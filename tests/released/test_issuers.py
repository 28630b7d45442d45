"""Issuers in a cluster that has a member of 0.11.0, which does not know blocked users."""

import json
import time

import pytest

from tests.support.cluster.processes import Cluster
from tests.support.cluster.secure import make_secure, new_token, request_as
from tests.support.released.running import only_last, restart, run_subcommand
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

CORP = FakeIssuer()

pytestmark = [pytest.mark.system, only_last]


@pytest.fixture
def mixed(tmp_path, sources):
    """A secure cluster in which node2 runs the release."""
    pki = create_pki(tmp_path / "secure", "node1", "node2")
    (tmp_path / "keys.json").write_text(json.dumps(CORP.key_set))
    cluster = Cluster(tmp_path, 2)
    cluster.nodes[1].sources = sources
    for node in cluster.nodes:
        make_secure(node, pki)
    try:
        cluster.start()
        yield cluster
    finally:
        print(cluster.logs())
        cluster.kill_all()


@pytest.fixture
def anchor(tmp_path):
    """Runs this version's subcommand against a node, and returns its output or its error."""

    def run(node, *words, code=0):
        pki = tmp_path / "secure"
        connection = f"--endpoints=127.0.0.1:{node.http_port}", f"--ca={pki / 'ca.crt'}"
        done = run_subcommand(None, *words, *connection, f"--token-file={pki / 'admin.token'}")
        assert done.returncode == code, done.stderr
        return (done.stderr if code else done.stdout).decode()

    return run


def expect_statuses(cluster, token, expected):
    eventually(
        f"the nodes respond with {expected}",
        lambda: [request_as(node, token, "GET", "/users") for node in cluster.nodes] == expected,
    )


def test_an_old_member_ignores_a_block_keeps_it_and_can_lift_it(tmp_path, mixed, anchor):
    new, old = mixed.nodes
    keys = f"--keys={tmp_path / 'keys.json'}"
    anchor(new, "issuer", "add", "corp", CORP.url, "--audience=anchor", keys)
    anchor(new, "user", "grant", "corp/ops", "--admin")
    for name, node in ("ann", new), ("bob", new), ("cy", old):
        anchor(node, "user", "remove", f"corp:{name}")
    ann, bob, cy = (
        CORP.token(sub=name, groups=["ops"], iat=int(time.time()) + 5)
        for name in ("ann", "bob", "cy")
    )
    expect_statuses(mixed, ann, [401, 200])
    assert "blocked" not in anchor(old, "user", "list")
    assert "use an upgraded node" in anchor(old, "user", "unblock", "corp:ann", code=3)
    anchor(old, "user", "grant", "corp:bob", "--state")
    assert old.request("GET", "/snapshot")[0] == 200

    restart(old, None)
    mixed.wait_until_healthy()
    for token, status in (ann, 401), (bob, 200), (cy, 200):
        expect_statuses(mixed, token, [status, status])
    assert json.loads(old.request("GET", "/users")[2])["blocked"] == ["corp:ann"]


def test_token_list_knows_nothing_of_an_old_member(mixed, anchor):
    new, old = mixed.nodes
    token = new_token(new, "shop", "shop/")
    eventually("it is used", lambda: request_as(old, token["token"], "GET", "/kv/shop/k") == 404)
    for node in mixed.nodes:
        (row,) = [line for line in anchor(node, "token", "list").splitlines() if "shop" in line]
        assert row.split()[4:6] == ["unknown", "unknown"]


def test_bench_lets_no_old_member_choose_a_prefix(tmp_path, mixed):
    old = mixed.nodes[1]
    (token := tmp_path / "token").write_text(new_token(old, "shop", "shop/")["token"])
    connection = f"--endpoints=127.0.0.1:{old.http_port}", f"--ca={tmp_path / 'secure/ca.crt'}"
    done = run_subcommand(None, "bench", "--dry-run", *connection, f"--token-file={token}")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"no permission to write" in done.stderr
