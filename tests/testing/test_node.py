"""Finding the server, and the life of a single node."""

from __future__ import annotations

import os
import re
import signal
import socket
import sys
import threading

import pytest

from anchor.testing import Cluster, Node, ServerError
from anchor.testing.server import find_server
from tests.support.cli.processes import run
from tests.support.cluster.processes import is_running, wait_until_gone
from tests.support.testing.programs import output_of, processes_of, python, script, supervisor_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

APPLICATION = """
import os, signal, sys, threading
from anchor.testing import Node, ServerError

def handlers():
    return [signal.getsignal(number) for number in signal.Signals]

os.dup2(os.open("log", os.O_WRONLY | os.O_CREAT), 2)
before = handlers()
with Node(directory="data") as node:
    client = node.client()
    assert handlers() == before and threading.active_count() == 1 and "gevent" not in sys.modules
    if not os.fork():
        client.put("child", "wrote")
        try:
            node.stop()
        except ServerError:
            sys.exit()  # this leaves the block, and runs the exit handlers
    assert os.wait()[1] == 0
    assert client.get("child") == b"wrote"
    if not os.fork():
        sys.stdin.read()  # this child outlives the application
        os._exit(0)
    print(node.pid, flush=True)
    sys.stdin.read()
"""


def test_a_durable_node_survives_forks_and_stops_gracefully_when_its_owner_is_killed(tmp_path):
    with python(tmp_path, "-W", "error", "-c", APPLICATION) as process:
        line = process.stdout.readline()
        assert line, (tmp_path / "log").read_text()
        pids = processes_of(int(line))
        process.kill()
        wait_until_gone(pids)
    assert "shutdown requested" in (tmp_path / "log").read_text()
    with Node(directory=tmp_path / "data") as node:  # on other ports
        assert node.client().get("child") == b"wrote"


def test_a_durable_node_is_restarted_after_a_crash_with_backoff_but_not_after_kill(tmp_path):
    broken = tmp_path / "broken"
    server = f'test -e {broken} && exit 7\nexec {sys.executable} -m anchor "$@"'
    with Node(directory=tmp_path / "data", binary=script(tmp_path / "server", server)) as node:
        client = node.client()
        client.put("a", "1")
        broken.touch()
        os.kill(node.pid, signal.SIGKILL)
        eventually("it was restarted twice", lambda: "restarting it in 0.4 s" in node.logs())
        broken.unlink()
        node.wait_ready()
        assert client.get("a") == b"1"
        assert re.findall(r"anchor: node1 (.*)", node.logs())[:2] == [
            "got signal 9; restarting it in 0.1 s",
            "exited with status 7; restarting it in 0.2 s",
        ]
        pids = processes_of(node.pid)
        node.kill()
        assert not any(map(is_running, pids[1:]))
        with pytest.raises(ServerError, match="node1 got signal 9"):
            node.wait_ready()
        with pytest.raises(ServerError, match="is not running"):
            node.pause()
    assert not is_running(pids[0])
    assert node.directory.exists()
    with pytest.raises(ServerError, match="is closed"):
        node.start()


def test_a_node_outlives_the_thread_that_started_it_but_not_its_supervisor():
    node = Node()
    try:
        thread = threading.Thread(target=node.start)
        thread.start()
        thread.join()
        node.client().put("a", "1")
        assert "no peers configured" not in node.logs()  # it did not wait before its bootstrap
        node.pause()
        with pytest.raises(ServerError, match="call resume"):
            node.start()
        pids = processes_of(node.pid)
        os.kill(supervisor_of(node.pid), signal.SIGKILL)
        wait_until_gone(pids)
        with pytest.raises(ServerError, match="the supervisor of node1 has exited"):
            node.start()
    finally:
        node.close()
    assert not node.directory.exists()


def test_a_node_with_tls_gives_clients_that_use_it(tmp_path):
    secure = tmp_path / "secure"
    run("secure", "new", str(secure), "--node", "node1=127.0.0.1", XDG_CONFIG_HOME=str(tmp_path))
    with Node(flags=["--secure", secure / "node1"]) as node:
        assert node.url.startswith("https://")
        client = node.client(ca=secure / "ca.crt", token_file=secure / "admin.token")
        client.put("a", "1")
        assert client.get("a") == b"1"


def test_a_failed_start_reports_the_servers_message_and_cleans_up():
    node = Node(flags=["--histroy", "1h"])
    with pytest.raises(ServerError, match=r"status 2\n.*did you mean --history"), node:
        pass
    assert not node.directory.exists()


def test_a_port_in_use_is_not_mistaken_for_the_node():
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(ServerError, match=f"port {port} is in use"), Node(http_port=port):
            pass


def test_the_ports_of_a_node_that_is_down_stay_reserved():
    node = Node()
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((node.host, node.http_port))
    node.close()
    with socket.socket() as other:
        other.bind((node.host, node.http_port))


@pytest.mark.parametrize(
    ("options", "is_alone"), [({}, True), ({"port": 1}, False), ({"peers": "a:1"}, False)]
)
def test_only_a_node_that_no_cluster_can_know_skips_the_bootstrap_wait(options, is_alone):
    node = Node(**options)
    node.close()
    assert ("--bootstrap-expect=1" in node._flags) == is_alone


def test_the_callers_settings_do_not_reach_the_server(tmp_path, monkeypatch):
    names = ["ANCHOR_PEERS", "https_proxy", "NOTIFY_SOCKET", "PYTHONWARNINGS"]
    for name in names:
        monkeypatch.setenv(name, "x")
    monkeypatch.setenv("ANCHOR_BINARY", str(script(tmp_path / "server", "")))
    server = find_server(None)
    assert server.command == [str(tmp_path / "server")]
    assert server.environment.keys().isdisjoint(names)


def test_an_installed_tool_is_found_behind_another_projects_anchor(tmp_path):
    for name, package in (("other", "anchor/cli"), ("ours", "anchor/raft")):
        root = tmp_path / "tools" / name  # as uv and pipx lay it out
        for each in (
            root / "bin",
            root / "lib/python3.14/site-packages" / package,
            tmp_path / name,
        ):
            each.mkdir(parents=True)
        (root / "pyvenv.cfg").touch()
        (tmp_path / name / "anchor").symlink_to(script(root / "bin/anchor", ""))
    program = "from anchor.testing.server import find_server; print(*find_server(None).command)"
    other, ours = tmp_path / "other", tmp_path / "ours"
    found = output_of(python(tmp_path, "-S", "-c", program, PATH=f"{other}:{ours}"), 0)
    assert found.strip() == str(ours / "anchor")
    assert "not installed" in output_of(python(tmp_path, "-S", "-c", program, PATH=str(other)), 1)


def test_a_missing_server_says_how_to_get_one(tmp_path):
    program = "from anchor.testing import Node; Node()"
    output = output_of(python(tmp_path, "-S", "-c", program, PATH=str(tmp_path)), 1)
    assert re.search(r"ServerError: .* not installed .*ANCHOR_BINARY .*uv tool install", output)


@pytest.mark.parametrize(
    ("create", "error", "message"),
    [
        (lambda: Node(binary="missing.pyz"), ServerError, "missing.pyz does not exist"),
        (lambda: Cluster(binary=__file__), ServerError, "is not an executable file"),
        (lambda: Node(flags="--learner"), TypeError, "must be a list of strings"),
        (lambda: Node(flags=["--max-sessions", 2]), TypeError, "must be a list of strings"),
        (lambda: Node(flags=["--dir=x"]), ValueError, "set by the argument directory"),
        (lambda: Node(directory="x", peers=["a:1"]), ValueError, "needs a port"),
        (lambda: Node(directory=""), ValueError, "directory is empty"),
        (lambda: Node(port="7001"), TypeError, "port must be an int, .* not '7001'"),
        (lambda: Node(http_port=70000), ValueError, "http_port must be from 1 to 65535"),
        (lambda: Cluster(0), ValueError, "from 1 to 9"),
    ],
)
def test_bad_arguments_are_explained(create, error, message):
    with pytest.raises(error, match=message):
        create()
