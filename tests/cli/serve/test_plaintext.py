"""A node serves without TLS only on loopback and on plain data, unless it gets ``--insecure``."""

from __future__ import annotations

import errno
import itertools
import socket

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunCluster, UsageErrors
from anchor.cli.serve import preflight
from anchor.cli.serve.local_cluster import node_arguments
from anchor.cli.terminal.errors import StartError
from anchor.security.tls_marker import TLS_MARKER_FILE
from anchor.testing import Node, ServerError
from tests.support.cli.processes import run
from tests.support.cluster.processes import Cluster
from tests.support.failing_stat import fail_stat
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

LOCAL = "127.0.0.1", "127.0.1.1", "localhost", "::1", "::ffff:127.0.0.1"
EXPOSED = "0.0.0.0", "::", "10.0.0.1", "fd00::1", "::ffff:10.0.0.1"  # noqa: S104 - not bound
TLS = "", "--secure=s", "--secure=s --secure-mode=permissive", "--tls-cert=c --tls-key=k --tls-ca=a"
CONSENTS = {
    ("", ""): False,
    ("", "0"): False,
    ("--insecure=no", "1"): False,
    ("--insecure", ""): True,
    ("", "1"): True,
}
WAYS_ON = "--secure DIR .* --insecure or ANCHOR_INSECURE=1"


def outcome(line, **environ):
    plan = parse_command_line(line.split(), environ, "anchor")
    if isinstance(plan, UsageErrors):
        return plan.lines[0].split(": ")[1].split()[0]
    try:
        for settings in plan.nodes if isinstance(plan, RunCluster) else [plan.settings]:
            preflight.check_plaintext(settings)
    except StartError as error:
        return error.lines[0].split()[0]
    return "starts"


@pytest.mark.parametrize("is_marked", [False, True])
def test_every_combination_starts_only_if_it_is_safe_or_accepted(tmp_path, is_marked):
    (directory := tmp_path / "node2").mkdir()
    if is_marked:
        (directory / TLS_MARKER_FILE).touch()
    starts = f"--id=a --advertise=a --dir={directory}", f"--cluster=3 --dir={tmp_path}"
    for start, host, tls, (flag, variable) in itertools.product(
        starts, LOCAL + EXPOSED, TLS, CONSENTS
    ):
        if "--cluster" in start and tls not in TLS[:2]:
            continue
        if CONSENTS[flag, variable]:
            expected = {"conflicts" if tls else "starts"}
        else:
            reasons = {"--dir"} if is_marked else set()
            reasons |= {"--host"} if host in EXPOSED else set()
            expected = reasons if reasons and not tls else {"starts"}
        line = f"{start} --host={host} {tls} {flag}"
        assert outcome(line, ANCHOR_INSECURE=variable) in expected, (line, variable)


@pytest.mark.parametrize(
    ("addresses", "expected"),
    [(["127.0.1.1"], "starts"), (["10.0.0.1"], "--host"), (["::1", "10.0.0.1"], "--host")],
)
def test_a_name_counts_as_the_address_that_is_bound(monkeypatch, addresses, expected):
    resolve = socket.getaddrinfo
    found = [each for address in addresses for each in resolve(address, 1)]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
    assert outcome("--id=a --host=db.localhost") == expected


@pytest.mark.parametrize("code", [errno.EIO, errno.ESTALE, errno.ENOMEM])
def test_an_error_is_not_taken_for_a_missing_marker(tmp_path, monkeypatch, code):
    (tmp_path / TLS_MARKER_FILE).touch()
    fail_stat(monkeypatch, TLS_MARKER_FILE, code)
    assert outcome(f"--id=a --dir={tmp_path}") == "--dir"
    assert outcome(f"--id=a --dir={tmp_path} --insecure") == "starts"


def test_a_user_without_access_to_the_data_can_check_the_settings(tmp_path, monkeypatch):
    fail_stat(monkeypatch, TLS_MARKER_FILE, errno.EACCES)
    assert outcome(f"--id=a --dir={tmp_path}") == "starts"


def test_the_nodes_of_a_local_cluster_inherit_the_flag():
    plan = parse_command_line(["--cluster=2", "--host=::"], {"ANCHOR_INSECURE": "1"}, "anchor")
    assert outcome(" ".join(node_arguments(plan.nodes[0], []))) == "starts"


def test_a_settings_file_cannot_turn_the_check_off(tmp_path):
    (file := tmp_path / "anchor.toml").write_text("insecure = true\n")
    plan = parse_command_line(["--id=a", f"--config={file}"], {}, "anchor")
    assert plan.lines == (f"{file}: insecure: cannot be set in a file; set ANCHOR_INSECURE=1",)


@pytest.mark.system
@pytest.mark.parametrize("start", ["--id=a --advertise=a", "--cluster=3"])
def test_a_refusal_and_a_dry_run_create_nothing(tmp_path, start):
    words = [*start.split(), "--host=192.0.2.1"]
    for more in ([], ["--dry-run"]):
        refused = run(*words, *more, cwd=tmp_path)
        (line,) = refused.stderr.decode().splitlines()
        assert (refused.returncode, "--insecure" in line, "--secure DIR" in line) == (1, True, True)
    accepted = run(*words, "--dry-run", cwd=tmp_path, ANCHOR_INSECURE="1")
    assert (accepted.returncode, accepted.stdout, accepted.stderr) == (0, b"OK\n", b"")
    assert run(*words, "--dry-run", "--secure=absent", cwd=tmp_path).returncode == 1
    assert list(tmp_path.iterdir()) == []


@pytest.mark.system
def test_a_test_node_meets_the_rule(tmp_path):
    (tmp_path / TLS_MARKER_FILE).touch()
    with pytest.raises(ServerError, match=WAYS_ON), Node(directory=tmp_path):
        pass
    with Node(directory=tmp_path, flags=["--insecure"]) as node:
        node.client().put("key", "value")


@pytest.mark.system
def test_data_that_has_required_tls_is_not_served_without_it(tmp_path):
    secure = f"--secure={create_pki(tmp_path / 'secure', 'node1') / 'node1'}"
    with Cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        port, http_port = free_ports(2)
        second = "--id=node1", f"--dir={node.directory}", f"--port={port}"
        second += (f"--http-port={http_port}",)

        def start(*flags):
            if node.process:
                node.kill_and_wait()
            node.log_path.unlink(missing_ok=True)
            node._flags = ("--bootstrap-expect=1", *flags)
            node.start()
            eventually(
                "it serves or has exited",
                lambda: node.has_exited or "became leader" in node.log_path.read_text(),
            )
            return not node.has_exited

        def is_refused():
            return b"this data has required TLS" in run(*second, "--dry-run").stderr

        assert start()
        assert b"in use" in run(*second, secure).stderr  # a failed start changes nothing
        assert not is_refused()
        for way_back in ([secure, "--secure-mode=permissive"], ["--insecure"]):
            assert start(secure)
            assert is_refused()
            assert start(*way_back)
            assert not is_refused()
        assert start(secure)
        assert b"in use" in run(*second, "--insecure").stderr
        assert not start()
        assert "this data has required TLS" in node.log_path.read_text()
