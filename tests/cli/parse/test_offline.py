"""Parsing of ``recover`` and ``snapshot``."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.cli.commands.backups.recover import RunRecover
from anchor.cli.commands.backups.snapshot import RunSnapshot
from anchor.cli.options.value_types import members
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import Plan, UsageErrors


def plan(*arguments: str, **environ: str) -> Plan:
    """Parse a command line."""
    return parse_command_line(arguments, environ, "anchor")


def errors(*arguments: str, **environ: str) -> tuple[str, ...]:
    """Return the usage errors of a command line."""
    parsed = plan(*arguments, **environ)
    assert isinstance(parsed, UsageErrors)
    return parsed.lines


def test_recover_takes_a_directory_and_members() -> None:
    parsed = plan("recover", "--dir", "d", "--members", "n1=h:1,n2=[::1]:2", "--members", "n3=h:3")
    assert isinstance(parsed, RunRecover)
    assert parsed.directory == Path("d")
    assert parsed.members == {"n1": "h:1", "n2": "[::1]:2", "n3": "h:3"}
    assert (parsed.show, parsed.confirmed) == (False, False)
    parsed = plan("--yes", "recover", "--members", "n1=h:1", ANCHOR_DIR="e")
    assert isinstance(parsed, RunRecover)
    assert (parsed.directory, parsed.confirmed) == (Path("e"), True)
    parsed = plan("recover", "--show", "--dir", "d", "--json")
    assert isinstance(parsed, RunRecover)
    assert (parsed.show, parsed.as_json) == (True, True)


def test_members_cannot_come_from_the_environment() -> None:
    """An irreversible action must be explicit on the command line."""
    parsed = plan("recover", "--dir", "d", ANCHOR_MEMBERS="n1=h:1")
    assert isinstance(parsed, UsageErrors)
    assert "--members: is required" in parsed.lines[0]


def test_all_recover_errors_are_reported_together() -> None:
    assert errors("recover") == (
        "--dir: is required; specify the data directory of a stopped node",
        "--members: is required; usually only this node, such as --members node1=localhost:7001",
    )
    assert errors("recover", "n1=h:1", "--members", "n1", "--port", "1") == (
        "--port: does not apply to recover",
        "--members n1: n1: expected ID=HOST:PORT, such as node1=localhost:7001",
        "n1=h:1: unexpected argument; separate members with commas",
        "--dir: is required; specify the data directory of a stopped node",
    )
    assert errors("recover", "--dir", "d", "--show", "--yes") == (
        "--show: cannot be combined with --members or --yes",
    )
    assert errors("recover", "--dir", "d", "--members", "n=h:1", "--json") == (
        "--json: requires --show",
    )


def test_every_invalid_member_is_reported() -> None:
    with pytest.raises(ValueError, match="n1") as raised:
        members("n1=h:1,n1=h:2,n 2=h:3,n3=h,n4")
    messages = str(raised.value).split("; ")
    assert messages[0] == "n1=h:2: n1 is listed twice"
    assert messages[1].startswith("n 2=h:3: an ID must have 1 to 64")
    assert messages[2].startswith("n3=h: has no port")
    assert messages[-1].startswith("n4: expected ID=HOST:PORT")
    with pytest.raises(ValueError, match="no member specified"):
        members(" , ")


def test_snapshot_save_takes_client_options() -> None:
    parsed = plan("snapshot", "save", "f", "--consistency", "stale", ANCHOR_ENDPOINTS="h:1")
    assert isinstance(parsed, RunSnapshot)
    assert (parsed.action, parsed.file) == ("save", Path("f"))
    assert parsed.source is not None
    assert parsed.source.endpoints == ("h:1",)
    assert parsed.source.consistency == "stale"
    parsed = plan("snapshot", "save", "f", "--timeout", "2")
    assert isinstance(parsed, RunSnapshot)
    assert parsed.source is not None
    assert (parsed.source.timeout_ms, parsed.source.connect_timeout_ms) == (2000, 2000)


def test_snapshot_restore_takes_node_options() -> None:
    parsed = plan("snapshot", "restore", "f", "--id", "n1", "--port", "9001", ANCHOR_HTTP_PORT="80")
    assert isinstance(parsed, RunSnapshot)
    settings = parsed.settings
    assert settings is not None
    assert (settings.node_id, settings.address) == ("n1", "127.0.0.1:9001")
    assert settings.http_address == "127.0.0.1:80"
    assert settings.directory == Path("data") / "n1"


def test_snapshot_restore_reads_the_node_config_and_ignores_its_peers(tmp_path: Path) -> None:
    file = tmp_path / "anchor.toml"
    file.write_text('id = "n7"\nport = 9007\npeers = ["h:1"]\n')
    parsed = plan("snapshot", "restore", "f", "--config", str(file))
    assert isinstance(parsed, RunSnapshot)
    assert parsed.settings is not None
    assert (parsed.settings.node_id, parsed.settings.port) == ("n7", 9007)
    assert parsed.settings.peers == ()


@pytest.mark.parametrize("joining", ["bootstrap-expect = 3", "learner = true", "replace = true"])
def test_snapshot_restore_rejects_join_options_only_as_flags(tmp_path: Path, joining: str) -> None:
    file = tmp_path / "anchor.toml"
    file.write_text(f'id = "n7"\npeers = ["h:1"]\n{joining}\n')
    parsed = plan("snapshot", "restore", "f", "--config", str(file))
    assert isinstance(parsed, RunSnapshot)
    settings = parsed.settings
    assert settings is not None
    assert (settings.bootstrap_expect, settings.learner, settings.replace) == (0, False, False)
    parsed = plan("snapshot", "restore", "f", "--id=n7", ANCHOR_BOOTSTRAP_EXPECT="3")
    assert isinstance(parsed, RunSnapshot)
    for flag in ("--learner", "--replace"):
        name = flag.split("=")[0]
        assert errors("snapshot", "restore", "f", "--id=n7", flag) == (
            f"{name}: a restore creates a new single-node cluster; remove this flag",
        )


def test_all_snapshot_errors_are_reported_together() -> None:
    assert errors("snapshot") == ("snapshot: missing action; use save, info or restore",)
    assert errors("snapshot", "sve", "f") == (
        "snapshot: unknown action sve; use save, info or restore",
    )
    assert errors("snapshot", "info") == ("snapshot info: usage: snapshot info FILE",)
    assert errors("snapshot", "info", "") == ("snapshot info: the path is empty",)
    assert errors("snapshot", "info", "f", "--endpoints", "h:1") == (
        "--endpoints: does not apply to snapshot info",
    )
    assert errors("snapshot", "save", "f", "--json") == ("--json: does not apply to snapshot save",)
    assert errors("snapshot", "restore", "--learner", "--cluster", "3") == (
        "snapshot restore: usage: snapshot restore FILE",
        "--cluster: restore the backup to one node, then join the others to it",
        "--learner: a restore creates a new single-node cluster; remove this flag",
        "--id: is required; name this node, for example --id node1",
    )


def test_recover_flags_are_rejected_for_a_node() -> None:
    assert "--members: applies to recover" in errors("--id", "n1", "--members", "n1=h:1")
    assert "--yes: applies to recover" in errors("--id", "n1", "--yes")
