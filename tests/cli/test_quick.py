"""The fast path of the command line prints what the full program does, and imports little."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import Client
from tests.cli.processes import COMMAND, environment, run
from tests.cluster.processes import running_cluster

pytestmark = pytest.mark.system

FULL = "--timeout=10s"  # the fast path declines any flag but --endpoints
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
    quick, full = (run(*words, *flags, ANCHOR_ENDPOINTS=node.url) for flags in ([], [FULL]))
    assert (quick.returncode, quick.stdout, quick.stderr) == (
        full.returncode,
        full.stdout,
        full.stderr,
    )


@pytest.mark.parametrize("line", ["get a/1", "get none", "put k v", "del k", "ls a/"])
def test_a_plain_command_line_imports_few_modules(node, line):
    command = [sys.executable, "-S", "-X", "importtime", "-m", "anchor", *line.split()]
    variables = environment(ANCHOR_ENDPOINTS=node.url)
    log = subprocess.run(command, env=variables, capture_output=True, text=True, check=False).stderr
    imported = {line.rpartition("|")[2].strip() for line in log.splitlines()}
    assert "anchor.cli.quick" in imported
    assert not imported & SLOW_IMPORTS
    assert len(imported) < 80


def test_a_failed_output_is_reported(node):
    with open("/dev/full", "wb") as full:  # noqa: PTH123
        command = [*COMMAND, "get", "a/1", "--endpoints", node.url]
        done = subprocess.run(
            command, stdout=full, stderr=subprocess.PIPE, env=environment(), check=False
        )
    assert (done.returncode, done.stderr.count(b"\n")) == (1, 1)


def lose_the_second_response(listener, node):
    """Pass on the probe and the write of one connection, and stop listening."""
    with (
        listener,
        listener.accept()[0] as client,
        socket.create_connection((node.host, node.http_port)) as server,
    ):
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
        proxy = pool.submit(lose_the_second_response, listener, node)
        done = run("put", key, "v", ANCHOR_ENDPOINTS=endpoints)
        proxy.result()
    assert done.stdout == b"OK\n" if can_retry else b"outcome unknown" in done.stderr
    with Client(node.url) as client:
        assert client.entry(key).version == 1
