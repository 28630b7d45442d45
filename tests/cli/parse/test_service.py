"""Parsing of ``install`` and ``uninstall``."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.cli.commands.installation.install import RunInstall
from anchor.cli.commands.installation.install import parse as plan_install
from anchor.cli.commands.installation.uninstall import RunUninstall
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Show, UsageErrors
from anchor.cli.parse.parser import read_local
from anchor.cli.serve.systemd import DATA_DIRECTORY


def install(arguments: str, file: Path, **environ: str) -> RunInstall:
    """Parse ``install``; ``file`` is the configuration of an earlier installation."""
    line = read_local("install", ["install", *arguments.split()], environ, "anchor")
    parsed = plan_install(line, file)
    assert isinstance(parsed, RunInstall), parsed
    return parsed


def test_audited_prefixes_are_stored_as_a_list(tmp_path: Path) -> None:
    parsed = install("--id a --audit-reads a/ --audit-reads b/", tmp_path / "none")
    assert parsed.changes["audit-reads"] == ["a/", "b/"]


def test_a_number_that_caused_a_warning_is_stored_with_its_unit(tmp_path: Path) -> None:
    changes = install("--id a --request-timeout 30 --heartbeat 200", tmp_path / "none").changes
    assert (changes["request-timeout"], changes["heartbeat"]) == ("30ms", 200)


@pytest.mark.parametrize(
    ("arguments", "environ", "expected"),
    [
        ("", {}, None),
        ("--insecure", {}, True),
        ("", {"ANCHOR_INSECURE": "1"}, True),
        ("--insecure=no", {}, False),
        ("--secure s", {}, False),
    ],
)
def test_insecure_is_not_stored_in_the_file_and_ends_with_tls(
    tmp_path, arguments, environ, expected
):
    parsed = install(f"--id a {arguments}", tmp_path / "none", **environ)
    assert "insecure" not in parsed.changes
    assert (parsed.settings.is_insecure if parsed.decides_insecure else None) is expected


def test_certificates_for_a_permissive_node_need_the_mode(tmp_path):
    (file := tmp_path / "anchor.toml").write_text('id="a"\nsecure="/s"\nsecure-mode="permissive"')
    rejected = plan_install(read_local("install", ["install", "--secure=s"], {}, "anchor"), file)
    assert "add --secure-mode strict to end that" in rejected.lines[0]
    assert not install("--secure s --secure-mode strict", file).settings.is_permissive
    for kept in ("--secure s --secure-mode permissive", f"--secure s --config {file}", "--port 9"):
        assert install(kept, file).settings.is_permissive


def test_options_are_stored_as_typed_and_paths_become_absolute(tmp_path: Path) -> None:
    arguments = (
        "--id a --replace --peers b:1,c:1 --election-timeout 2s --port 9001 --learner --backup-to b"
    )
    parsed = install(arguments, tmp_path / "none", ANCHOR_HISTORY="1h")
    assert parsed.changes == {
        "id": "a", "peers": ["b:1", "c:1"], "election-timeout": "2s", "port": 9001,
        "learner": True, "history": "1h", "dir": str(DATA_DIRECTORY), "log-format": "text",
        "backup-to": str(tmp_path.cwd() / "b"),
    }  # fmt: skip
    assert (parsed.settings.directory, parsed.file, parsed.secure) == (DATA_DIRECTORY, None, None)
    assert parsed.settings.replace  # applies to one start, so it is not stored


def test_omitted_options_keep_their_values_unless_config_is_given(tmp_path: Path) -> None:
    installed, other = tmp_path / "anchor.toml", tmp_path / "other.toml"
    installed.write_text('id = "a"\nhttp-port = 80\nlog-format = "json"\n')
    other.write_text('id = "b"\nsecure = "certificates"\n')
    parsed = install("--port 9001", installed)
    assert (parsed.settings.node_id, parsed.settings.http_port, parsed.settings.port) == (
        "a",
        80,
        9001,
    )
    assert parsed.file == installed
    assert parsed.changes == {"port": 9001, "dir": str(DATA_DIRECTORY)}
    parsed = install(f"--config {other}", installed)
    assert (parsed.settings.node_id, parsed.settings.http_port, parsed.file) == ("b", 8001, other)
    assert parsed.changes["secure"] == "/etc/anchor/secure"
    assert str(parsed.secure) == "certificates"


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ("install", "--id: is required"),
        ("install --id a --cluster 3", "a service runs one node"),
        ("install --id a --tui", "a service has no terminal"),
        ("install --id a now", "now: unexpected argument for install"),
        ("install --id a --prot 1", "--prot: unknown flag; did you mean --port?"),
        ("uninstall --id a", "--id: does not apply to uninstall"),
    ],
)
def test_invalid_arguments_give_one_usage_error(arguments: str, reason: str) -> None:
    parsed = parse_command_line(arguments.split(), {}, "anchor")
    assert isinstance(parsed, UsageErrors)
    assert len(parsed.lines) == 1
    assert reason in parsed.lines[0]


def test_uninstall_needs_no_arguments_and_both_have_help() -> None:
    assert parse_command_line(["uninstall"], {}, "anchor") == RunUninstall()
    for arguments in (["install", "--help"], ["help", "uninstall"]):
        assert isinstance(parse_command_line(arguments, {}, "anchor"), Show)
