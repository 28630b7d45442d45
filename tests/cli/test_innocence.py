"""Irrelevant or harmless input in the environment or the file does not prevent a start."""

from __future__ import annotations

import configparser
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from anchor.cli.parse import (
    Plan,
    RunNode,
    RunSnapshot,
    RunSubcommand,
    UsageErrors,
    parse_command_line,
)
from tests.cli.processes import ROOT

if TYPE_CHECKING:
    from anchor.settings import Settings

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
    made = plan(line, **environ)
    assert isinstance(made, RunNode), made
    assert made.warnings == ()
    return made.settings


def test_a_kubernetes_service_that_is_called_anchor_is_no_setting() -> None:
    assert node("--id a", **SERVICE_LINKS) == node("--id a")
    assert node("--id a --port 5", **SERVICE_LINKS) == node("--id a --port 5")
    assert plan("get k", **SERVICE_LINKS) == plan("get k")
    assert plan("--cluster 3", **SERVICE_LINKS) == plan("--cluster 3")
    assert plan("dashboard", **SERVICE_LINKS) == plan("dashboard")
    restored = plan("snapshot restore f --id a", **SERVICE_LINKS)
    assert restored == plan("snapshot restore f --id a")


def test_only_what_a_service_sets_is_passed_over() -> None:
    made = plan("--id a", ANCHOR_PORT="http://10.0.0.1:8001")
    assert isinstance(made, UsageErrors)
    made = plan("--id a", ANCHOR_PORTS="tcp://10.0.0.1:8001", ANCHOR_HOST_PORT="5")
    assert isinstance(made, RunNode)
    assert len(made.warnings) == 2


def test_what_a_flag_or_a_variable_overrides_may_be_as_wrong_as_it_likes(tmp_path: Path) -> None:
    path = tmp_path / "a.toml"
    path.write_text('port = "x"\nheartbeat = true\nrequest-timeout = 30\n')
    flags = f"--id a --config {path} --port 5 --heartbeat 50ms"
    environ = {"ANCHOR_PORT": "y", "ANCHOR_REQUEST_TIMEOUT": "2s", "ANCHOR_CONFIG": "/nowhere"}
    settings = node(flags, **environ)
    assert (settings.port, settings.heartbeat_ms, settings.request_timeout_ms) == (5, 50, 2000)


def test_verbs_pass_over_what_a_flag_overrides_too() -> None:
    made = plan("get k --timeout 3 --endpoints h:1", ANCHOR_TIMEOUT="x", ANCHOR_ENDPOINTS="y")
    assert isinstance(made, RunSubcommand)
    for line, environ in (
        ("dashboard --theme dark", {"ANCHOR_THEME": "pink"}),
        ("snapshot save f --timeout 3", {"ANCHOR_TIMEOUT": "x"}),
        ("recover --dir d --show", {"ANCHOR_DIR": "\0"}),
        ("snapshot restore f --id a", {"ANCHOR_PEERS": "b", "ANCHOR_CLUSTER": "3"}),
    ):
        assert not isinstance(plan(line, **environ), UsageErrors)


@pytest.mark.parametrize("nothing", ["", " ", "\r", '""', "''"])
def test_a_variable_that_holds_nothing_is_not_set(nothing: str) -> None:
    environ = dict.fromkeys(("ANCHOR_PORT", "ANCHOR_PEERS", "ANCHOR_LEARNER"), nothing)
    assert node("--id a", **environ) == node("--id a")


def test_blanks_and_quotes_around_a_value_mean_nothing() -> None:
    """``docker --env-file`` keeps quotes and Windows line endings."""
    settings = node("", ANCHOR_ID='"n1"', ANCHOR_PORT="5 ", ANCHOR_PEERS="'[::1]:1,localhost:2'\r")
    assert (settings.node_id, settings.port, settings.peers) == (
        "n1",
        5,
        ("[::1]:1", "localhost:2"),
    )
    assert node("--id=a\n --log-level=info ").node_id == "a"


def test_the_data_directory_is_taken_as_it_is_written() -> None:
    """Data may already exist at the literal path."""
    made = plan("--id a", ANCHOR_DIR="/data\r")
    assert isinstance(made, RunNode)
    assert made.settings.directory == Path("/data\r")
    (warning,) = made.warnings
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
def test_a_file_may_be_written_in_other_ways(tmp_path: Path, content: bytes) -> None:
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
def test_what_is_not_clear_in_a_file_is_told(tmp_path: Path, content: str, expected: str) -> None:
    path = tmp_path / "a.toml"
    path.write_text(content)
    made = plan(f"--id a --config {path}")
    assert isinstance(made, UsageErrors)
    assert expected in made.lines[0]


def test_a_flag_may_be_repeated_as_long_as_it_says_the_same() -> None:
    """A wrapper script may add a flag that the user also passed."""
    assert node("--id a --port 5 --port 5 --learner=no --learner=no") == node("--id a --port 5")


def test_a_verb_asks_a_node_of_a_file_whatever_else_stands_there(tmp_path: Path) -> None:
    """The node's flags may override them."""
    path = tmp_path / "a.toml"
    path.write_text('heartbeat = "soon"\nhttp-port = 5\n')
    made = plan(f"status --config {path}")
    assert isinstance(made, RunSubcommand)
    assert made.endpoints == ("localhost:5",)


@pytest.mark.parametrize("flag", ["--bootstrap-expect=3", "--learner", "--replace"])
def test_a_node_that_has_nobody_to_join_founds_no_cluster_by_mistake(flag: str) -> None:
    """``--peers $PEERS`` with an empty variable must not bootstrap a cluster."""
    made = plan(f"--id a --peers= {flag}")
    assert isinstance(made, UsageErrors)
    assert "requires --peers" in made.lines[0]


def test_a_restored_node_is_what_it_would_be(tmp_path: Path) -> None:
    path = tmp_path / "a.toml"
    path.write_text('id = "a"\nrequest-timeout = 30\npeers = "nonsense"\nreplace-lost = true\n')
    made = plan(f"snapshot restore f --config {path}")
    assert isinstance(made, RunSnapshot)
    assert len(made.warnings) == 1


def test_the_example_unit_never_gives_a_node_up() -> None:
    """By default systemd gives up after five quick failures."""
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(ROOT / "examples" / "anchor.service")
    assert unit["Unit"]["StartLimitIntervalSec"] == "0"
    assert unit["Service"]["Restart"] == "on-failure"
    assert int(unit["Service"]["RestartSec"]) > 1
