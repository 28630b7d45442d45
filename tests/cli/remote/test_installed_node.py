"""Which subcommands use the settings of the installed node, and with which credentials."""

from __future__ import annotations

import os
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.cli.commands import dispatch
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.remote import installed_node
from anchor.cli.terminal import errors
from anchor.client.http.credentials import VARIABLES, Credentials
from anchor.security import pki_directory
from anchor.security.names import set_default_directory
from tests.support.api.serving import serving
from tests.support.security.ordinary import SERVER, Issued


@pytest.fixture(autouse=True, name="settings")
def installed_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file of a node with TLS, on a host whose user has no credentials."""
    pki_directory.create(tmp_path / "pki", {"node1": ()})
    file = tmp_path / "anchor.toml"
    file.write_text(f'host = "127.0.0.2"\nsecure = "{tmp_path}/pki/node1"\n')
    for module in (installed_node, errors):
        monkeypatch.setattr(module, "SETTINGS_FILE", file)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "configuration"))
    for variable in VARIABLES.values():
        monkeypatch.setenv(variable, "")  # restored afterwards, although ``dispatch`` sets some
    return file


@pytest.fixture
def closed() -> Iterator[str]:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


def plan_for(line: str, default: str, **environ: str) -> RunSubcommand:
    """Parse a command line, and put ``default`` in the place of ``localhost:8001``."""
    plan = parse_command_line(line.split(), environ, "anchor")
    assert isinstance(plan, RunSubcommand), plan
    return replace(plan, endpoints=(default,), connect_timeout_ms=10)


@pytest.mark.parametrize("line", ["doctor", "status", "doctor --token-file t"])
def test_doctor_and_status_go_to_the_installed_node(line, closed, tmp_path, capsys):
    plan = installed_node.apply(plan_for(line, closed))
    assert plan.endpoints == ("https://127.0.0.2:8001",)
    assert dict(plan.variables)["ANCHOR_CA"] == f"{tmp_path}/pki/node1/ca.crt"
    assert installed_node.lacks_token(plan) == ("--token-file" not in line)
    assert "using the installed node" in capsys.readouterr().err


@pytest.mark.parametrize("line", ["del k", "get k", "ready"])
def test_a_subcommand_for_a_stopped_test_cluster_only_names_the_installed_node(
    line, closed, settings, monkeypatch, capsys
):
    plan = plan_for(line, closed)
    assert installed_node.apply(plan) == plan
    monkeypatch.setattr(errors, "DEFAULT_ENDPOINTS", plan.endpoints)
    assert dispatch.run(plan) == 7
    assert capsys.readouterr().err.endswith(f"installed node, pass --config {settings}\n")


def test_a_selected_cluster_is_kept(closed, tmp_path):
    (tmp_path / "client.toml").write_text('timeout = "1s"\n')
    for plan in (
        plan_for("doctor --endpoints localhost:8001", closed),
        plan_for("doctor", closed, ANCHOR_ENDPOINTS="localhost:8001"),
        plan_for(f"doctor --config {tmp_path}/client.toml", closed),
    ):
        assert installed_node.apply(plan) == plan


@pytest.mark.parametrize("variable", VARIABLES.values())
def test_a_credential_in_the_environment_goes_nowhere_else(variable, closed, monkeypatch):
    monkeypatch.setenv(variable, "of another cluster")
    plan = plan_for("doctor", closed)
    assert installed_node.apply(plan) == plan


def test_the_users_own_ca_still_limits_where_a_token_goes(closed, tmp_path):
    plan = plan_for("doctor --ca other.crt --token-file t", closed)
    assert installed_node.apply(plan).variables == plan.variables
    pki_directory.create(tmp_path / "other", {"node1": ()})
    set_default_directory(tmp_path / "other", os.environ)
    assert installed_node.apply(plan_for("doctor", closed)).variables == ()


def test_a_node_without_tls_gets_no_token(closed, settings):
    settings.write_text('host = "127.0.0.2"\n')
    assert installed_node.apply(plan_for("status", closed)).endpoints == ("http://127.0.0.2:8001",)
    plan = plan_for("status --token-file t", closed)
    assert installed_node.apply(plan) == plan


@pytest.mark.parametrize("content", [None, "host = ", 'port = "none"'])
def test_an_unusable_file_is_ignored(content, closed, settings):
    settings.unlink()
    if content:
        settings.write_text(content)
    plan = plan_for("doctor", closed)
    assert installed_node.apply(plan) == plan


def verifies(plan: RunSubcommand, member: Issued) -> bool:
    """Return whether a client with the plan's CA accepts this member's certificate."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(member.file, member.key)
    client = Credentials({"ca": dict(plan.variables)["ANCHOR_CA"]}).context()
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    caller = client.wrap_bio(down, up, server_hostname="localhost")
    for side in (caller, server.wrap_bio(up, down, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    try:
        caller.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return True


@pytest.mark.parametrize("store", ["SSL_CERT_FILE", "SSL_CERT_DIR"])
@pytest.mark.parametrize(
    ("kind", "verifies_others"),
    [
        ("system CA", True),
        ("system CA with two intermediates", True),
        ("unknown CA with an intermediate", True),
        ("unknown CA", False),
        ("unknown CA with the name of a system CA", False),
        ("self-signed with the name of a system CA", False),
    ],
)
def test_ordinary_certificates_are_verified(
    kind, verifies_others, store, closed, settings, monkeypatch
):
    directory = settings.parent
    system, unknown = Issued(directory, "system"), Issued(directory, "unknown")
    (directory / "1a2b3c4d.0").write_bytes(system.pem)
    (directory / "00000000.0").symlink_to("removed")
    monkeypatch.setenv("SSL_CERT_FILE", str(directory / "absent"))
    monkeypatch.setenv("SSL_CERT_DIR", str(directory / "absent"))
    monkeypatch.setenv(store, str(system.file if store == "SSL_CERT_FILE" else directory))
    issuers = {
        "system CA": [system] * 2,
        "system CA with two intermediates": [system.issue(name, is_ca=True) for name in "ab"],
        "unknown CA with an intermediate": [unknown.issue("a", is_ca=True)] * 2,
        "unknown CA": [unknown] * 2,
        "unknown CA with the name of a system CA": [Issued(directory, "system")] * 2,
    }.get(kind, [None] * 2)
    own, other = (
        Issued(directory, "node" if each else "system", each, SERVER, ["localhost"])
        for each in issuers
    )
    settings.write_text(f'cert-file = "{own.file}"\nkey-file = "{own.key}"\n')
    for line in ("doctor", f"doctor --config {settings}"):
        plan = installed_node.apply(plan_for(line, closed))
        assert (verifies(plan, own), verifies(plan, other)) == (True, verifies_others)


@pytest.mark.system
def test_the_ca_applies_only_if_the_installed_node_is_what_listens(tmp_path, settings):
    with serving() as test_cluster:
        plan = plan_for("doctor", f"localhost:{test_cluster.port}")
        assert installed_node.apply(plan) == plan
    with serving({"TEST_SECURE": str(tmp_path / "pki/node1")}) as node:
        line = f"put k v --token-file {tmp_path}/pki/admin.token"
        plan = plan_for(line, f"localhost:{node.port}")
        strict = settings.read_text()
        settings.write_text(f'{strict}secure-mode = "permissive"\n')
        assert installed_node.apply(plan) == plan
        settings.write_text(strict)
        assert dispatch.run(replace(plan, connect_timeout_ms=10_000)) == 0


@pytest.mark.system
def test_status_names_the_token_that_the_installed_node_needs(tmp_path, capsys):
    (tmp_path / "wrong.token").write_text("anchor_wrong")
    with serving({"TEST_SECURE": str(tmp_path / "pki/node1"), "TEST_USERS": "ann"}) as node:
        for line, has_hint in (
            ("status", True),
            (f"status --token-file {tmp_path}/wrong.token", False),
        ):
            os.environ["ANCHOR_CA"] = ""  # ``dispatch`` has set it
            plan = plan_for(line, f"localhost:{node.port}")
            assert dispatch.run(replace(plan, connect_timeout_ms=10_000)) == 1
            output = capsys.readouterr()
            assert "no valid token" in output.out
            assert (installed_node.NO_TOKEN in output.err) == has_hint
