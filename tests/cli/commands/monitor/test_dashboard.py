"""``dashboard`` and ``--tui``: parsing, and running a node behind the dashboard."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from anchor.cli.commands.monitor.dashboard import supports_unicode
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Plan, RunCluster, RunDashboard, RunNode, Show, UsageErrors
from anchor.tui.themes import THEMES
from tests.support.cli.pty_terminal import Terminal
from tests.support.ports import free_ports


def plan(*arguments: str, **environ: str) -> Plan:
    """Parse a command line."""
    return parse_command_line(arguments, environ, "anchor")


def test_dashboard_options_come_from_flags_and_environment() -> None:
    assert plan("dashboard") == RunDashboard(("localhost:8001",))
    parsed = plan("--theme", "light", "dashboard", "--endpoints=h:1,i:2", "--ascii", "--read-only")
    assert parsed == RunDashboard(("h:1", "i:2"), "light", ascii_only=True, is_read_only=True)
    assert plan("dashboard", ANCHOR_THEME="mono", ANCHOR_ENDPOINTS="h:1") == RunDashboard(
        ("h:1",), "mono"
    )
    assert isinstance(plan("dashboard", "--help"), Show)
    for name in THEMES:
        assert plan("dashboard", "--theme", name) == RunDashboard(("localhost:8001",), name)


def test_all_usage_errors_are_reported_together() -> None:
    parsed = plan("dashboard", "h:1", "--theme", "pink", "--port", "1")
    assert isinstance(parsed, UsageErrors)
    assert parsed.lines == (
        "--port: is a node option; use --endpoints with dashboard",
        "--theme pink: must be one of dark, light, mono",
        "h:1: unexpected argument; use --endpoints HOST:PORT",
    )


def test_background_node_gets_the_arguments_without_dashboard_flags() -> None:
    arguments = (
        "--tui",
        "--id",
        "n",
        "--theme",
        "mono",
        "--host=0.0.0.0",
        "--ascii",
        "--advertise=h",
    )
    parsed = plan(*arguments)
    assert isinstance(parsed, RunDashboard)
    assert isinstance(parsed.background, RunNode)
    assert parsed.arguments == ("--id", "n", "--host=0.0.0.0", "--advertise=h")
    assert parsed.endpoints == ("127.0.0.1:8001",)


def test_dashboard_connects_to_every_node_of_a_background_cluster() -> None:
    parsed = plan("--cluster", "3", ANCHOR_TUI="yes")
    assert isinstance(parsed, RunDashboard)
    assert isinstance(parsed.background, RunCluster)
    assert parsed.endpoints == ("127.0.0.1:8001", "127.0.0.1:8002", "127.0.0.1:8003")


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({}, True),  # as in a container, which has no locale
        ({"LANG": "de_DE.UTF-8"}, True),
        ({"LANG": "de_DE.UTF-8", "LC_ALL": "de_DE.ISO-8859-1"}, False),
        ({"TERM": "linux", "LANG": "C.UTF-8"}, False),
    ],
)
def test_unicode_support_is_detected_from_the_environment(
    environ: dict[str, str], *, expected: bool
) -> None:
    assert supports_unicode(environ) == expected


@pytest.mark.system
def test_background_node_serves_logs_to_a_file_and_stops_with_the_dashboard(tmp_path: Path) -> None:
    port, http_port = free_ports(2)
    flags = (f"--port={port}", f"--http-port={http_port}", f"--dir={tmp_path / 'n1'}")
    with Terminal("--id=n1", *flags, "--tui") as terminal:
        terminal.shows("n1 leads")
        terminal.submit(":put motto 'lose a node'")
        terminal.shows("motto is stored")
        terminal.submit(":get motto")
        terminal.shows("lose a node")
        terminal.type("q")
        terminal.shows("Stop n1?")
        terminal.submit("stop", "> ")
        assert terminal.end() == 0
        assert "anchor: stopping n1" in terminal.text
    assert "became leader" in (tmp_path / "n1.log").read_text()
    with socket.socket() as probe:
        assert probe.connect_ex(("127.0.0.1", http_port)) != 0


@pytest.mark.system
def test_start_failure_of_background_node_is_shown_on_the_terminal(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        flags = (f"--port={port}", f"--http-port={free_ports(1)[0]}", f"--dir={tmp_path / 'n1'}")
        (tmp_path / "n1.log").write_text("of an earlier run\n")
        with Terminal("--id=n1", *flags, "--tui", size=(200, 30)) as terminal:
            assert terminal.end() == 1
            assert "n1 exited with 1; last lines of" in terminal.text
            assert f"127.0.0.1:{port}: the port is in use." in terminal.text
            assert "earlier run" not in terminal.text
