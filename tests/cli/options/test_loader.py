"""Irrelevant or harmless input in the environment or the file does not prevent a start."""

from __future__ import annotations

import configparser
from pathlib import Path

import pytest

from anchor.cli.commands.backups.snapshot import RunSnapshot
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Plan, RunNode, RunSubcommand, UsageErrors
from anchor.settings import Settings
from tests.support.cli.processes import ROOT

# The variables that Kubernetes injects for the Services "anchor" (with a named port) and
# "anchor-http".
SERVICE_LINKS = {
    "ANCHOR_SERVICE_HOST": "10.0.0.1",
    "ANCHOR_SERVICE_PORT": "8001",
    "ANCHOR_SERVICE_PORT_HTTP": "8001",
    "ANCHOR_PORT": "tcp://10.0.0.1:8001",
    "ANCHOR_PORT_8001_TCP": "tcp://10.0.0.1:8001",
    "ANCHOR_PORT_8001_TCP_PROTO": "tcp",
    "ANCHOR_PORT_8001_TCP_PORT": "8001",
    "ANCHOR_PORT_8001_TCP_ADDR": "10.0.0.1",
    "ANCHOR_HTTP_SERVICE_HOST": "fd00::7",
    "ANCHOR_HTTP_SERVICE_PORT": "80",
    "ANCHOR_HTTP_PORT": "tcp://[fd00::7]:80",
    "ANCHOR_HTTP_PORT_80_TCP": "tcp://[fd00::7]:80",
    "ANCHOR_HTTP_PORT_80_TCP_ADDR": "fd00::7",
}


def plan(line: str, **environ: str) -> Plan:
    """Parse a command line whose arguments contain no spaces."""
    return parse_command_line(line.split(), environ, "anchor")


def node(line: str, **environ: str) -> Settings:
    """Parse a command line that must be a valid node without warnings."""
    parsed = plan(line, **environ)
    assert isinstance(parsed, RunNode), parsed
    assert parsed.warnings == ()
    return parsed.settings


def test_kubernetes_service_variables_are_ignored_silently() -> None:
    assert node("--id a", **SERVICE_LINKS) == node("--id a")
    assert node("--id a --port 5", **SERVICE_LINKS) == node("--id a --port 5")
    assert plan("get k", **SERVICE_LINKS) == plan("get k")
    assert plan("--cluster 3", **SERVICE_LINKS) == plan("--cluster 3")
    assert plan("dashboard", **SERVICE_LINKS) == plan("dashboard")
    restored = plan("snapshot restore f --id a", **SERVICE_LINKS)
    assert restored == plan("snapshot restore f --id a")


def test_variables_that_only_resemble_service_variables_are_reported() -> None:
    parsed = plan("--id a", ANCHOR_PORT="http://10.0.0.1:8001")
    assert isinstance(parsed, UsageErrors)
    parsed = plan("--id a", ANCHOR_PORTS="tcp://10.0.0.1:8001", ANCHOR_HOST_PORT="5")
    assert isinstance(parsed, RunNode)
    assert len(parsed.warnings) == 2


def test_invalid_value_is_ignored_when_overridden(tmp_path: Path) -> None:
    path = tmp_path / "a.toml"
    path.write_text('port = "x"\nheartbeat = true\nrequest-timeout = 30\n')
    flags = f"--id a --config {path} --port 5 --heartbeat 50ms"
    environ = {"ANCHOR_PORT": "y", "ANCHOR_REQUEST_TIMEOUT": "2s", "ANCHOR_CONFIG": "/nowhere"}
    settings = node(flags, **environ)
    assert (settings.port, settings.heartbeat_ms, settings.request_timeout_ms) == (5, 50, 2000)


def test_subcommands_ignore_overridden_or_unused_invalid_variables() -> None:
    parsed = plan("get k --timeout 3 --endpoints h:1", ANCHOR_TIMEOUT="x", ANCHOR_ENDPOINTS="y")
    assert isinstance(parsed, RunSubcommand)
    for line, environ in (
        ("dashboard --theme dark", {"ANCHOR_THEME": "pink"}),
        ("snapshot save f --timeout 3", {"ANCHOR_TIMEOUT": "x"}),
        ("recover --dir d --show", {"ANCHOR_DIR": "\0"}),
        ("snapshot restore f --id a", {"ANCHOR_LEARNER": "b", "ANCHOR_CLUSTER": "3"}),
    ):
        assert not isinstance(plan(line, **environ), UsageErrors)


@pytest.mark.parametrize("nothing", ["", " ", "\r", '""', "''"])
def test_blank_or_empty_quoted_variable_counts_as_unset(nothing: str) -> None:
    environ = dict.fromkeys(("ANCHOR_PORT", "ANCHOR_PEERS", "ANCHOR_LEARNER"), nothing)
    assert node("--id a", **environ) == node("--id a")


def test_whitespace_and_quotes_around_a_value_are_stripped() -> None:
    """``docker --env-file`` keeps quotes and Windows line endings."""
    settings = node("", ANCHOR_ID='"n1"', ANCHOR_PORT="5 ", ANCHOR_PEERS="'[::1]:1,localhost:2'\r")
    assert (settings.node_id, settings.port, settings.peers) == (
        "n1",
        5,
        ("[::1]:1", "localhost:2"),
    )
    assert node("--id=a\n --log-level=info ").node_id == "a"


def test_data_directory_is_not_stripped_but_warns() -> None:
    """Data may already exist at the literal path."""
    parsed = plan("--id a", ANCHOR_DIR="/data\r")
    assert isinstance(parsed, RunNode)
    assert parsed.settings.directory == Path("/data\r")
    (warning,) = parsed.warnings
    assert warning.startswith(r"ANCHOR_DIR=/data\r: the surrounding spaces or quotes are part of")


@pytest.mark.parametrize(
    "content",
    [
        b'\xef\xbb\xbfid = "a"\r\nport = 5\r\n',
        b'# caf\xe9\nid = "a"\nport = 5 # \xe9\n',
        b'ID = "a"\nPORT = 5\n',
        b'ANCHOR_ID = "a"\nANCHOR_PORT = "5"\n',
        b'id = "a"\nport = 5\nPort = 5\nanchor_port = "5"\n',
        b'id = " a "\nport = 5\nadvertise = ""\nhttp-advertise = ""\nhost = ""\npeers = []\n',
    ],
    ids=["byte order mark", "latin-1", "capitals", "variables", "twice the same", "empty"],
)
def test_config_file_tolerates_unambiguous_variations(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "a.toml"
    path.write_bytes(content)
    assert node(f"--config {path}") == node("--id a --port 5")


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        ("port = 5\nport = 5\n", "invalid TOML: duplicate key (at line 2"),
        ("port = 5\nPORT = 6", "PORT: set twice with different values; set it once"),
        ("[anchor]\nport = 5", "anchor: unknown setting; put settings at the top level"),
        ("HTTP_PROT = 5", "HTTP_PROT: unknown setting; did you mean http-port?"),
    ],
)
def test_ambiguous_config_file_is_an_error(tmp_path: Path, content: str, expected: str) -> None:
    path = tmp_path / "a.toml"
    path.write_text(content)
    parsed = plan(f"--id a --config {path}")
    assert isinstance(parsed, UsageErrors)
    assert expected in parsed.lines[0]


def test_flag_may_be_repeated_with_the_same_value() -> None:
    """A wrapper script may add a flag that the user also passed."""
    assert node("--id a --port 5 --port 5 --learner=no --learner=no") == node("--id a --port 5")


def test_subcommand_ignores_unrelated_invalid_settings_in_the_node_config(tmp_path: Path) -> None:
    """The node's flags may override them."""
    path = tmp_path / "a.toml"
    path.write_text('heartbeat = "soon"\nhttp-port = 5\n')
    parsed = plan(f"status --config {path}")
    assert isinstance(parsed, RunSubcommand)
    assert parsed.endpoints == ("localhost:5",)


@pytest.mark.parametrize("flag", ["--bootstrap-expect=3", "--learner", "--replace"])
def test_join_options_with_empty_peers_are_an_error(flag: str) -> None:
    """``--peers $PEERS`` with an empty variable must not bootstrap a cluster."""
    parsed = plan(f"--id a --peers= {flag}")
    assert isinstance(parsed, UsageErrors)
    assert "requires --peers" in parsed.lines[0]


def test_restore_warns_about_the_config_file_and_ignores_its_join_options(tmp_path: Path) -> None:
    path = tmp_path / "a.toml"
    path.write_text('id = "a"\nrequest-timeout = 30\nlearner = "nonsense"\nreplace-lost = true\n')
    parsed = plan(f"snapshot restore f --config {path}")
    assert isinstance(parsed, RunSnapshot)
    assert len(parsed.warnings) == 1


def test_example_unit_restarts_indefinitely() -> None:
    """By default systemd gives up after five quick failures."""
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read(ROOT / "examples" / "anchor.service")
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"
    assert unit["Service"]["Restart"] == "always"
    assert int(unit["Service"]["RestartSec"]) > 1
