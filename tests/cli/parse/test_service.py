"""Parsing of ``install`` and ``uninstall``."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from anchor.cli.parse import RunInstall, RunUninstall, Show, UsageErrors, parse_command_line
from anchor.cli.parse.service import DATA_DIRECTORY
from anchor.cli.parse.service import parse as plan_service

if TYPE_CHECKING:
    from pathlib import Path


def install(words: str, file: Path, **environ: str) -> RunInstall:
    """Parse ``install``; ``file`` is the configuration of an earlier installation."""
    made = plan_service("install", ["install", *words.split()], environ, "anchor", file)
    assert isinstance(made, RunInstall), made
    return made


def test_what_was_said_is_written_down_in_the_same_words(tmp_path: Path) -> None:
    words = (
        "--id a --replace --peers b:1,c:1 --election-timeout 2s --port 9001 --learner --backup-to b"
    )
    made = install(words, tmp_path / "none", ANCHOR_HISTORY="1h")
    assert made.changes == {
        "id": "a", "peers": ["b:1", "c:1"], "election-timeout": "2s", "port": 9001,
        "learner": True, "history": "1h", "dir": str(DATA_DIRECTORY), "log-format": "text",
        "backup-to": str(tmp_path.cwd() / "b"),
    }  # fmt: skip
    assert (made.settings.directory, made.file, made.secure) == (DATA_DIRECTORY, None, None)
    assert made.settings.replace  # applies to one start, so it is not stored


def test_what_is_not_said_again_stays(tmp_path: Path) -> None:
    there, other = tmp_path / "anchor.toml", tmp_path / "other.toml"
    there.write_text('id = "a"\nhttp-port = 80\nlog-format = "json"\n')
    other.write_text('id = "b"\nsecure = "certificates"\n')
    made = install("--port 9001", there)
    assert (made.settings.node_id, made.settings.http_port, made.settings.port) == ("a", 80, 9001)
    assert made.file == there
    assert made.changes == {"port": 9001, "dir": str(DATA_DIRECTORY)}
    made = install(f"--config {other}", there)
    assert (made.settings.node_id, made.settings.http_port, made.file) == ("b", 8001, other)
    assert made.changes["secure"] == "/etc/anchor/secure"
    assert str(made.secure) == "certificates"


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("install", "--id: is required"),
        ("install --id a --cluster 3", "a service runs one node"),
        ("install --id a --tui", "a service has no terminal"),
        ("install --id a now", "now: unexpected argument for install"),
        ("install --id a --prot 1", "--prot: unknown flag; did you mean --port?"),
        ("uninstall --id a", "--id: does not apply to uninstall"),
    ],
)
def test_what_makes_no_service_is_said(words: str, why: str) -> None:
    made = parse_command_line(words.split(), {}, "anchor")
    assert isinstance(made, UsageErrors)
    assert len(made.lines) == 1
    assert why in made.lines[0]


def test_uninstall_takes_no_words() -> None:
    assert parse_command_line(["uninstall"], {}, "anchor") == RunUninstall()
    for words in (["install", "--help"], ["help", "uninstall"]):
        assert isinstance(parse_command_line(words, {}, "anchor"), Show)
