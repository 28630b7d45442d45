"""Which subcommands use the settings of the installed node, and with which credentials."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.cli.commands import dispatch
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.remote import installed_node
from anchor.cli.terminal import errors
from anchor.client.http.credentials import VARIABLES
from anchor.security import pki_directory
from anchor.security.names import set_default_directory
from tests.api.serving import serving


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
