"""Issuers in a cluster that has a member of 0.9.0 to 0.11.0, or goes back to that release."""

import json
import time

import pytest

from tests.cluster.harness.secure import make_secure, new_token, request_as
from tests.cluster.processes import Cluster
from tests.diagnostics.doctor.fixing import wait_for
from tests.released.running import restart, run_subcommand
from tests.released.versions import RELEASED, VERSION_0_9, VERSION_0_10
from tests.security.issuer_server import running_issuer
from tests.security.issuers import FakeIssuer
from tests.security.pki import create_pki
from tests.support.waiting import eventually

CORP = FakeIssuer()
VERSION_0_11 = RELEASED[10]


@pytest.mark.parametrize("released", [VERSION_0_9], ids=str)
def test_an_old_member_delays_an_issuer_and_ignores_its_records(tmp_path, sources):
    pki = create_pki(tmp_path / "secure", "node1", "node2")
    cluster = Cluster(tmp_path, 2)
    new, other = cluster.nodes
    other.sources = sources
    for node in cluster.nodes:
        make_secure(node, pki)

    def run(node, version):
        restart(node, version)
        cluster.wait_until_healthy()

    with running_issuer(tmp_path / "issuer") as issuer:
        settings = {"url": issuer.url, "audiences": ["anchor"], "ca": issuer.ca_file.read_text()}

        def add():
            return new.request("PUT", "/issuers/corp", json.dumps(settings).encode())

        def statuses():
            token = issuer.signer.token()
            return [request_as(node, token, "GET", "/users") for node in cluster.nodes]

        try:
            cluster.start()
            assert b"node2: it runs an older version" in add()[2]
            run(other, None)
            assert add()[0] == 200
            assert new.request("POST", "/users/corp:ann", b'{"grant": {"admin": true}}')[0] == 200
            assert statuses() == [200, 200]

            run(other, sources)
            assert statuses() == [200, 401]
            wait_for(new, "issuers", "warn", "node2 is too old")
            assert new.request("DELETE", "/issuers/corp")[0] == 200
            run(new, sources)
            assert statuses() == [401, 401]
            assert new.request("POST", "/users/bob/tokens")[0] == 201
            assert new.request("GET", "/snapshot")[0] == 200

            for node in cluster.nodes:
                run(node, None)
            assert (add()[0], statuses()) == (200, [200, 200])
        finally:
            print(cluster.logs())
            cluster.kill_all()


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


@pytest.mark.parametrize("released", [VERSION_0_10], ids=str)
def test_a_groups_claim_waits_for_all_members(tmp_path, sources, mixed, anchor):
    new, other = mixed.nodes
    add = "issuer", "add", "corp", CORP.url, "--audience=anchor", f"--keys={tmp_path / 'keys.json'}"
    in_groups, in_roles = CORP.token(groups=["ops"]), CORP.token(roles=["ops"])

    def run_other(version):
        restart(other, version)
        mixed.wait_until_healthy()

    def assert_the_flag_is_rejected():
        for node, subject in (new, "node2: it"), (other, "this node"):
            error = anchor(node, *add, "--groups-claim=roles", code=1)
            assert f"{subject} is too old for --groups-claim" in error

    assert_the_flag_is_rejected()
    anchor(new, *add, "--groups-claim=groups")
    anchor(new, "user", "grant", "corp/ops", "--admin")
    expect_statuses(mixed, in_groups, [200, 200])
    assert anchor(other, "issuer", "list").split()[-1] == "groups"
    assert_the_flag_is_rejected()
    wait_for(new, "issuers", "pass")

    run_other(None)
    anchor(new, *add, "--groups-claim=roles")
    assert anchor(other, "issuer", "list").split()[-1] == "roles"
    expect_statuses(mixed, in_roles, [200, 200])

    run_other(sources)
    expect_statuses(mixed, in_roles, [200, 401])
    expect_statuses(mixed, in_groups, [401, 401])
    wait_for(new, "issuers", "warn", "node2 is too old")
    assert "corp" not in anchor(other, "issuer", "list")
    assert "remove these users first" in anchor(other, *add, code=1)
    anchor(new, *add)
    expect_statuses(mixed, in_groups, [200, 200])


@pytest.mark.parametrize("released", [VERSION_0_10], ids=str)
def test_an_old_member_rejects_a_long_subject_but_keeps_what_it_has_written(
    tmp_path, sources, mixed, anchor
):
    new, old = mixed.nodes
    keys = f"--keys={tmp_path / 'keys.json'}"
    anchor(new, "issuer", "add", "corp", CORP.url, "--audience=anchor", keys)
    subject = "x" * 233
    user, token = f"corp:{subject}", CORP.token(sub=subject)
    anchor(new, "user", "grant", user, "--admin")
    expect_statuses(mixed, token, [200, 401])

    sessions = []
    for leader in new, old:
        if mixed.leader() is not leader:
            anchor(new, "leader", "transfer", leader.node_id)
        assert mixed.leader() is leader
        status, _, body = new.request(
            "POST", "/sessions", b'{"ttl_seconds": 600}', {"Authorization": f"Bearer {token}"}
        )
        assert status == 201, body
        sessions.append(json.loads(body)["session"])
        assert request_as(new, token, "PUT", f"/kv/{leader.node_id}?session={sessions[-1]}") == 200

    for node in mixed.nodes:
        restart(node, sources)
    mixed.wait_until_healthy()
    assert anchor(old, "log", "node", "--json").count(user) == 2
    for session in sessions:
        assert old.request("POST", f"/sessions/{session}/keepalive")[0] == 200
    assert old.request("GET", "/snapshot")[0] == 200
    anchor(old, "user", "remove", user)


@pytest.mark.parametrize("released", [VERSION_0_11], ids=str)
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


@pytest.mark.parametrize("released", [VERSION_0_11], ids=str)
def test_bench_lets_no_old_member_choose_a_prefix(tmp_path, mixed):
    old = mixed.nodes[1]
    (token := tmp_path / "token").write_text(new_token(old, "shop", "shop/")["token"])
    connection = f"--endpoints=127.0.0.1:{old.http_port}", f"--ca={tmp_path / 'secure/ca.crt'}"
    done = run_subcommand(None, "bench", "--dry-run", *connection, f"--token-file={token}")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"no permission to write" in done.stderr
