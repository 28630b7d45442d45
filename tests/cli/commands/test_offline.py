"""A subcommand that works only on files does not make a person log in."""

import socket
import sys

import pytest

from anchor.client.encryption import encrypt
from tests.cli.commands.secrets.secret_keys import SECRET, ann
from tests.support.cli.processes import COMMAND
from tests.support.cli.pty_terminal import Terminal

__all__ = ["ann"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="setsid requires Linux"),
]


@pytest.fixture
def closed_endpoint():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{bound.getsockname()[1]}"


@pytest.fixture
def logs_in(tmp_path, closed_endpoint):
    """Runs a subcommand on a controlling terminal, and returns whether the token command ran."""
    marker = tmp_path / "logged-in"
    variables = {
        "ANCHOR_ENDPOINTS": closed_endpoint,
        "ANCHOR_TOKEN_COMMAND": f"touch {marker}; echo token",
    }

    def run(*arguments, shows):
        command = ["setsid", "--wait", "--ctty", *COMMAND]
        with Terminal(*arguments, command=command, size=(400, 30), **variables) as terminal:
            terminal.end()
            assert shows in terminal.text
        return marker.exists()

    return run


def test_reencrypting_a_file_runs_no_token_command(logs_in, ann, tmp_path):
    file = tmp_path / "shop.env"
    file.write_bytes(b"pw=" + encrypt(SECRET, [ann.public]))
    assert not logs_in("reencrypt", f"--file={file}", ann.identity, ann.recipient, shows="1 value")


@pytest.mark.parametrize("subcommand", ["log", "export"])
def test_reading_an_archive_runs_no_token_command(logs_in, tmp_path, subcommand):
    (archive := tmp_path / "empty").mkdir()
    assert not logs_in(subcommand, f"--archive={archive}", shows=str(archive))


def test_reading_the_cluster_runs_the_token_command(logs_in):
    assert logs_in("log", "--timeout=1s", shows="unreachable")
