"""The fast path of the command line prints what the full program does, and imports little."""

import json
import os
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.cli import quick
from anchor.client import Client
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cli.short_commands import prepared_node
from tests.support.client.fakes import FakeNode, Reply
from tests.support.cluster.processes import running_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

FULL = "--timeout=10s"  # the fast path declines any flag but --endpoints
SECRET = quick.ENCRYPTED_PREFIX + b"Cg=="
SLOW_IMPORTS = {"anchor.client", "anchor.cli.parse", "dataclasses", "re", "socket", "ssl", "typing"}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("quick"), 1) as cluster:
        with Client(cluster.leader().url) as client:
            for key in ("a/1", "a/ü ?#%+&", "a//../b", b"b/\xff", "c/\n"):
                client.put(key, b"\0value\n")
            client.put("large", b"x" * (1 << 20))
        yield cluster.leader()


@pytest.mark.parametrize(
    "words",
    [
        *[("get", key) for key in ("a/1", "a/ü ?#%+&", "a//../b", "large", "none", "\x1b", "")],
        *[
            ("ls", *prefix)
            for prefix in ([], ["a/"], ["a/ü ?#%+&"], ["b"], ["c"], ["none"], ["a*"])
        ],
        ("put", "new", ""),
        ("put", "k" * 5000, "v"),
        ("del", "none"),
    ],
    ids=lambda words: ascii(words)[:30],
)
def test_both_paths_give_the_same_result(node, words):
    fast, full = (run(*words, *flags, ANCHOR_ENDPOINTS=node.url) for flags in ([], [FULL]))
    assert (fast.returncode, fast.stdout, fast.stderr) == (
        full.returncode,
        full.stdout,
        full.stderr,
    )


@pytest.mark.parametrize(
    "old", [SECRET, b'"%b"' % SECRET, b"plain"], ids=["secret", "typed", "plain"]
)
@pytest.mark.parametrize(
    "words",
    [("put", ""), ("put", "plain"), ("put", SECRET + b"Cg=="), ("del",), ("get",)],
    ids=["put-empty", "put-plain", "put-secret", "del", "get"],
)
def test_both_paths_guard_a_secret_alike(node, old, words):
    variables = {"ANCHOR_ENDPOINTS": node.url, "ANCHOR_IDENTITY": os.devnull}
    outcomes = []
    with Client(node.url) as client:
        for flags in ([], [FULL]):
            client.put("guarded", old)
            done = run(words[0], "guarded", *words[1:], *flags, **variables)
            outcomes.append((done.returncode, done.stdout, done.stderr, client.get("guarded")))
    assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize("line", ["get a/1", "get none", "put k v", "del k", "ls a/"])
def test_a_plain_command_line_imports_few_modules(node, line):
    command = [sys.executable, "-S", "-X", "importtime", "-m", "anchor", *line.split()]
    variables = environment(ANCHOR_ENDPOINTS=node.url)
    log = subprocess.run(command, env=variables, capture_output=True, text=True, check=False).stderr
    imported = {line.rpartition("|")[2].strip() for line in log.splitlines()}
    assert "anchor.cli.quick" in imported
    assert not imported & SLOW_IMPORTS
    assert len(imported) < 80


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """Yield the directory of a node with TLS, and the variables of its clients."""
    directory = tmp_path_factory.mktemp("quick-tls")
    with prepared_node(directory) as variables:
        create_pki(directory / "other", "node1")
        (directory / "default/anchor").mkdir(parents=True)
        (directory / "default/anchor/secure").symlink_to(directory / "pki")
        yield directory, variables


NO_TOKEN, DEFAULT = {"ANCHOR_TOKEN": ""}, {"XDG_CONFIG_HOME": "default"}
SERVED = {
    "variables": {},
    "token file": NO_TOKEN | {"ANCHOR_TOKEN_FILE": "pki/admin.token"},
    "default directory": NO_TOKEN | DEFAULT | {"ANCHOR_CA": ""},
    "variables beside the default directory": DEFAULT,
    "no scheme": {"ANCHOR_ENDPOINTS": "localhost:{port}"},
}
DECLINED = {
    "another CA": {"ANCHOR_CA": "other/ca.crt"},
    "another CA beside the default directory": DEFAULT | {"ANCHOR_CA": "other/ca.crt"},
    "another host name": {"ANCHOR_ENDPOINTS": "https://0x7f.0.0.1:{port}"},
    "no CA": {"ANCHOR_CA": ""},
    "no certificate in the file": {"ANCHOR_CA": "app.env"},
    "plaintext": {"ANCHOR_ENDPOINTS": "http://localhost:{port}"},
    "no token": NO_TOKEN,
    "two tokens": {"ANCHOR_TOKEN_FILE": "other/admin.token"},
    "another token": NO_TOKEN | {"ANCHOR_TOKEN_FILE": "other/admin.token"},
}


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("line", ["get app/k", "put k v", "del missing", "ls app/"])
@pytest.mark.parametrize("case", [*SERVED, *DECLINED])
def test_the_fast_path_serves_only_a_verified_node(secure, case, line, monkeypatch, capfd):
    directory, variables = secure
    monkeypatch.chdir(directory)
    port = variables["ANCHOR_ENDPOINTS"].rpartition(":")[2]
    changes = {name: text.format(port=port) for name, text in (SERVED | DECLINED)[case].items()}
    environ = {"XDG_CONFIG_HOME": os.devnull} | variables | changes
    if case in DECLINED:
        with pytest.raises(quick.DeclinedError):
            quick.run(line.split(), environ)
        return
    full = run(*line.split(), FULL, cwd=directory, **environ)
    capfd.readouterr()
    assert quick.run(line.split(), environ) == full.returncode == 0
    assert tuple(capfd.readouterr()) == (full.stdout.decode(), full.stderr.decode())


def test_the_full_program_deletes_what_may_be_a_registered_instance(node):
    environ = {"ANCHOR_ENDPOINTS": node.url, "XDG_CONFIG_HOME": os.devnull}
    with pytest.raises(quick.DeclinedError):
        quick.run(["del", "services/web/host-1f"], environ)


def test_a_failed_output_is_reported(node):
    with open("/dev/full", "wb") as full:  # noqa: PTH123
        command = [*COMMAND, "get", "a/1", "--endpoints", node.url]
        done = subprocess.run(
            command, stdout=full, stderr=subprocess.PIPE, env=environment(), check=False
        )
    assert (done.returncode, done.stderr.count(b"\n")) == (1, 1)


def lose_the_last_response(listener, node):
    """Pass on the probe, the read and the write of one connection, and stop listening."""
    with (
        listener,
        listener.accept()[0] as client,
        socket.create_connection((node.host, node.http_port)) as server,
    ):
        for _ in range(2):
            server.sendall(client.recv(1 << 16))
            response = b""
            while not response.partition(b"\r\n\r\n")[2]:
                response += server.recv(1 << 16)
            client.sendall(response)
        server.sendall(client.recv(1 << 16))
        assert server.recv(1 << 16).startswith(b"HTTP/1.1 200")


@pytest.mark.parametrize("can_retry", [True, False])
def test_a_write_whose_response_is_lost_is_applied_once(node, can_retry):
    key = f"once-{can_retry}"
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as pool:
        endpoints = f"127.0.0.1:{listener.getsockname()[1]}" + f",{node.url}" * can_retry
        proxy = pool.submit(lose_the_last_response, listener, node)
        done = run("put", key, "v", ANCHOR_ENDPOINTS=endpoints)
        proxy.result()
    assert done.stdout == b"OK\n" if can_retry else b"outcome unknown" in done.stderr
    with Client(node.url) as client:
        assert client.entry(key).version == 1


def test_short_commands_obey_the_clients_file(node, tmp_path):
    file = tmp_path / "client.toml"
    file.write_text(f'endpoints = "{node.url}"')
    variables = {"ANCHOR_CLIENT_CONFIG": str(file)}
    with FakeNode() as other:
        assert run("del", "k", ANCHOR_ENDPOINTS=other.endpoint, **variables).returncode == 2
        assert not other.methods
    assert run("put", "from-file", "v", **variables).stdout == b"OK\n"
    assert run("get", "from-file", "--endpoints", node.url).stdout == b"v"


def key_after(status, body):
    """Return the idempotency key that the fast path passes on after this response to its write."""
    error = Reply(status, body=body, headers={"Content-Type": "application/problem+json"})
    plain = Reply(200, headers={"X-Applied-Index": "1"})
    with FakeNode(lambda seen: error if seen.method == "PUT" else plain) as fake:
        with pytest.raises(quick.DeclinedError) as declined:
            quick.run(
                ["put", "k", "v"],
                {"ANCHOR_ENDPOINTS": fake.endpoint, "XDG_CONFIG_HOME": os.devnull},
            )
        assert "PUT" in fake.methods
    return declined.value.idempotency_key


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr(quick, "TIMEOUT_SECONDS", 60)


@pytest.mark.usefixtures("patient")
def test_a_write_in_doubt_at_shutdown_keeps_its_key(tmp_path):
    flags = "--request-timeout=60s", "--election-timeout=3s"
    with running_cluster(tmp_path, 2, *flags) as cluster, ThreadPoolExecutor() as pool:
        cluster.wait_until_caught_up()
        leader = cluster.leader()
        last_index = leader.status()["last_log_index"]
        next(each for each in cluster.nodes if each is not leader).pause()
        write = pool.submit(leader.request, "PUT", "/kv/k", b"v")
        eventually("the write is logged", lambda: leader.status()["last_log_index"] > last_index)
        leader.stop()
        status, _, body = write.result()
    problem = json.loads(body)
    assert (problem["code"], problem["effect"]) == ("commit_unknown", "unknown")
    assert problem["detail"] == "the node is stopping; the write may have happened"
    assert key_after(status, body)


@pytest.mark.usefixtures("patient")
def test_only_the_effect_decides_whether_the_key_is_dropped():
    assert key_after(400, b'{"detail": "nothing was done", "retryable": false}')
    assert key_after(409, b'{"effect": "applied", "retryable": false}')
    assert not key_after(503, b'{"effect": "none", "retryable": true}')


@pytest.mark.parametrize("status", [200, 302, 401, 404])
def test_a_put_with_a_token_works_behind_a_proxy_that_passes_only_keys(status):
    page = Reply(status, body=b"<html>", headers={"Content-Type": "text/html"})
    written = Reply(200, headers={"X-Applied-Index": "1", "ETag": '"1"'})
    with FakeNode(lambda seen: written if seen.target.startswith("/kv/") else page) as proxy:
        done = run("put", "k", "v", ANCHOR_ENDPOINTS=proxy.endpoint, ANCHOR_TOKEN="plain_token")  # noqa: S106 - not a secret
        assert (done.returncode, "PUT" in proxy.methods) == (0, True), done.stderr


@pytest.mark.parametrize("status", [200, 401, 404])
def test_a_client_uses_the_status_behind_a_proxy_that_blocks_whoami(status):
    page = Reply(status, body=b"<html>", headers={"Content-Type": "text/html"})
    state = Reply(200, body=b'{"node_id": "n1", "leader_id": "n1", "role": "leader"}')
    with (
        FakeNode(lambda seen: page if seen.target == "/whoami" else state) as proxy,
        Client(proxy.endpoint, token="plain_token") as client,  # noqa: S106 - not a secret
    ):
        assert [each["id"] for each in client.members()] == ["n1"]
