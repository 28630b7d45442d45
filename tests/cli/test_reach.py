"""Warnings about unreachable or unprotected addresses."""

from __future__ import annotations

import dataclasses
import json
import signal
import subprocess
from typing import TYPE_CHECKING

import pytest

from anchor.cli.config import address_checks
from anchor.cli.parse import RunCluster, RunNode, RunSnapshot, parse_command_line
from anchor.settings import CredentialFiles, Settings
from tests.cli.processes import COMMAND, environment
from tests.ports import free_ports

if TYPE_CHECKING:
    from pathlib import Path


def warnings(line: str) -> tuple[str, ...]:
    """Return the warnings for a valid node command line."""
    made = parse_command_line(["--id", "a", *line.split()], {}, "anchor")
    assert isinstance(made, RunNode), made
    return made.warnings


@pytest.mark.parametrize(
    ("line", "said"),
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
def test_an_address_at_which_others_cannot_reach_a_node_is_told(line: str, said: str) -> None:
    (warning,) = warnings(line)
    assert warning.startswith(said)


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
def test_nothing_is_said_where_it_makes_sense(line: str) -> None:
    assert warnings(line) == ()


def test_a_cluster_on_one_machine_is_where_it_says() -> None:
    made = parse_command_line(["--cluster", "3", "--host", "0.0.0.0"], {}, "anchor")  # noqa: S104 - not bound
    assert isinstance(made, RunCluster)
    assert made.warnings == ()


def test_a_restored_node_is_told_of_its_address_too() -> None:
    """The address becomes part of the new cluster's configuration."""
    line = "snapshot restore f --id a --host :: --advertise localhost"
    made = parse_command_line(line.split(), {}, "anchor")
    assert isinstance(made, RunSnapshot)
    assert len(made.warnings) == 1


def test_a_name_that_means_loopback_on_its_own_host_is_seen(tmp_path: Path) -> None:
    """Debian's /etc/hosts maps the machine's own name to 127.0.1.1."""
    for listens_on, address, said in (
        ("127.0.1.1", "node1:7001", True),
        ("::1", "10.0.0.1:7001", True),
        ("10.0.0.1", "node1:7001", False),
        ("0.0.0.0", "node1:7001", False),  # noqa: S104 - not bound
        ("127.0.0.1", "localhost:7001", False),
    ):
        settings = Settings("a", 7001, tmp_path, advertise=address)
        assert bool(address_checks.listen_warning(listens_on, settings)) == said


def test_a_node_that_is_open_to_others_says_what_that_means(tmp_path: Path) -> None:
    settings = Settings("a", 7001, tmp_path, http_port=8001)
    for listens_on in ("0.0.0.0", "10.0.0.1", "::"):  # noqa: S104 - not bound
        danger = address_checks.open_access_warning(listens_on, settings)
        assert danger.startswith("authentication is disabled: anyone who can reach port 8001 or")
    assert not address_checks.open_access_warning("127.0.0.1", settings)
    files = CredentialFiles(tmp_path, tmp_path, tmp_path)
    assert not address_checks.open_access_warning(
        "::", dataclasses.replace(settings, credentials=files)
    )


def test_a_running_node_says_that_it_listens_for_itself_alone(tmp_path: Path) -> None:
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
