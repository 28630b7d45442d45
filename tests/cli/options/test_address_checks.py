"""Warnings about unreachable or unprotected addresses."""

from __future__ import annotations

import json
import signal
import subprocess
from pathlib import Path

import pytest

from anchor.cli.commands.backups.snapshot import RunSnapshot
from anchor.cli.options import address_checks
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunCluster, RunNode
from anchor.settings import Settings
from tests.support.cli.processes import COMMAND, environment
from tests.support.ports import free_ports


def warnings(line: str) -> tuple[str, ...]:
    """Return the warnings for a valid node command line."""
    parsed = parse_command_line(["--id", "a", *line.split()], {}, "anchor")
    assert isinstance(parsed, RunNode), parsed
    return parsed.warnings


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("--host 0.0.0.0 --advertise 127.0.0.1", "--advertise 127.0.0.1: other machines cannot"),
        ("--host 10.0.0.1 --advertise localhost:5", "--advertise localhost:5: other machines"),
        ("--host :: --advertise ip6-localhost", "--advertise ip6-localhost: other machines cannot"),
        ("--host :: --advertise a.localhost.", "--advertise a.localhost.: other machines cannot"),
        ("--host :: --advertise ::ffff:127.0.0.1", "--advertise ::ffff:127.0.0.1: other machines"),
        ("--host :: --advertise [fe80::1%eth0]:5", "--advertise [fe80::1%eth0]:5: fe80::1%eth0 is"),
        ("--host :: --advertise fe80::1", "--advertise fe80::1: fe80::1 is link-local"),
        ("--host 169.254.3.4", "--host 169.254.3.4: 169.254.3.4 is link-local"),
        ("--peers b:1", "--host (default 127.0.0.1): other machines cannot reach this node at"),
        ("--peers localhost:1,10.0.0.2:1", "--host (default 127.0.0.1): other machines cannot"),
        (
            "--host :: --advertise a --http-advertise localhost",
            "--http-advertise localhost: other machines cannot reach this node at localhost:8001",
        ),
    ],
)
def test_unreachable_address_gives_one_warning_that_names_its_flag(
    line: str, expected: str
) -> None:
    (warning,) = warnings(line)
    assert warning.startswith(expected)


@pytest.mark.parametrize(
    "line",
    [
        "--port 9001 --http-port 8001 --dir ./data/node1",
        "--port 9003 --http-port 8003 --peers localhost:9001,localhost:9002",
        "--host ::1 --advertise localhost --http-advertise 127.0.0.1 --peers 127.0.0.2:1",
        "--host 0.0.0.0 --advertise node1.example --peers localhost:1,10.0.0.2:1",
        "--host 10.0.0.1 --peers 10.0.0.2:7001",
        "--host 127.0.0.1 --advertise node1.example",  # the running node warns about this one
    ],
)
def test_reachable_or_all_local_addresses_give_no_warning(line: str) -> None:
    assert warnings(line) == ()


def test_local_cluster_gives_no_warning_on_a_wildcard_host() -> None:
    parsed = parse_command_line(["--cluster", "3", "--host", "0.0.0.0"], {}, "anchor")  # noqa: S104 - not bound
    assert isinstance(parsed, RunCluster)
    assert parsed.warnings == ()


def test_restore_warns_about_an_unreachable_address() -> None:
    """The address becomes part of the new cluster's configuration."""
    line = "snapshot restore f --id a --host :: --advertise localhost"
    parsed = parse_command_line(line.split(), {}, "anchor")
    assert isinstance(parsed, RunSnapshot)
    assert len(parsed.warnings) == 1


def test_listening_on_loopback_while_advertising_another_address_warns(tmp_path: Path) -> None:
    """Debian's /etc/hosts maps the machine's own name to 127.0.1.1."""
    for bound_host, address, expected in (
        ("127.0.1.1", "node1:7001", True),
        ("::1", "10.0.0.1:7001", True),
        ("10.0.0.1", "node1:7001", False),
        ("0.0.0.0", "node1:7001", False),  # noqa: S104 - not bound
        ("127.0.0.1", "localhost:7001", False),
    ):
        settings = Settings("a", 7001, tmp_path, advertise=address)
        assert bool(address_checks.listen_warning(bound_host, settings)) == expected


@pytest.mark.system
def test_running_node_logs_the_loopback_warning_first(tmp_path: Path) -> None:
    port, http_port = free_ports(2)
    flags = ("--id=a", f"--dir={tmp_path}", f"--port={port}", f"--http-port={http_port}")
    command = [*COMMAND, *flags, "--advertise=192.0.2.1", "--log-format=json"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, env=environment()) as node:
        assert node.stderr is not None
        first = json.loads(node.stderr.readline())
        node.send_signal(signal.SIGTERM)
        node.stderr.read()
    assert first["level"] == "warning"
    assert first["message"].startswith(
        f"this node advertises 192.0.2.1:{port} but listens on 127.0.0.1, "
    )
