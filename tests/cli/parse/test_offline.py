"""Parsing of ``recover`` and ``snapshot``."""

from __future__ import annotations

from pathlib import Path

import pytest

from anchor.cli.config.value_types import members
from anchor.cli.parse import Plan, RunRecover, RunSnapshot, Show, UsageErrors, parse_command_line


def plan(*arguments: str, **environ: str) -> Plan:
    """Parse a command line."""
    return parse_command_line(arguments, environ, "anchor")


def lines(*arguments: str, **environ: str) -> tuple[str, ...]:
    """Return the usage errors of a command line."""
    made = plan(*arguments, **environ)
    assert isinstance(made, UsageErrors)
    return made.lines


def test_recover_takes_a_directory_and_members() -> None:
    made = plan("recover", "--dir", "d", "--members", "n1=h:1,n2=[::1]:2", "--members", "n3=h:3")
    assert isinstance(made, RunRecover)
    assert made.directory == Path("d")
    assert made.members == {"n1": "h:1", "n2": "[::1]:2", "n3": "h:3"}
    assert (made.show, made.confirmed) == (False, False)
    made = plan("--yes", "recover", "--members", "n1=h:1", ANCHOR_DIR="e")
    assert isinstance(made, RunRecover)
    assert (made.directory, made.confirmed) == (Path("e"), True)
    made = plan("recover", "--show", "--dir", "d", "--json")
    assert isinstance(made, RunRecover)
    assert (made.show, made.as_json) == (True, True)


def test_no_variable_says_who_the_members_are() -> None:
    """An irreversible action must be explicit on the command line."""
    made = plan("recover", "--dir", "d", ANCHOR_MEMBERS="n1=h:1")
    assert isinstance(made, UsageErrors)
    assert "--members: is required" in made.lines[0]


def test_all_mistakes_of_recover_are_told_at_once() -> None:
    assert lines("recover") == (
        "--dir: is required; specify the data directory of a stopped node",
        "--members: is required; usually only this node, such as --members node1=localhost:7001",
    )
    assert lines("recover", "n1=h:1", "--members", "n1", "--port", "1") == (
        "--port: does not apply to recover",
        "--members n1: n1: expected ID=HOST:PORT, such as node1=localhost:7001",
        "n1=h:1: unexpected argument; separate members with commas",
        "--dir: is required; specify the data directory of a stopped node",
    )
    assert lines("recover", "--dir", "d", "--show", "--yes") == (
        "--show: cannot be combined with --members or --yes",
    )
    assert lines("recover", "--dir", "d", "--members", "n=h:1", "--json") == (
        "--json: requires --show",
    )


def test_all_that_is_wrong_with_members_is_told() -> None:
    with pytest.raises(ValueError, match="n1") as raised:
        members("n1=h:1,n1=h:2,n 2=h:3,n3=h,n4")
    told = str(raised.value).split("; ")
    assert told[0] == "n1=h:2: n1 is listed twice"
    assert told[1].startswith("n 2=h:3: an ID must have 1 to 64")
    assert told[2].startswith("n3=h: has no port")
    assert told[-1].startswith("n4: expected ID=HOST:PORT")
    with pytest.raises(ValueError, match="no member specified"):
        members(" , ")


def test_snapshot_save_asks_a_cluster() -> None:
    made = plan("snapshot", "save", "f", "--consistency", "stale", ANCHOR_ENDPOINTS="h:1")
    assert isinstance(made, RunSnapshot)
    assert (made.action, made.file) == ("save", Path("f"))
    assert made.source is not None
    assert made.source.endpoints == ("h:1",)
    assert made.source.consistency == "stale"
    made = plan("snapshot", "save", "f", "--timeout", "2")
    assert isinstance(made, RunSnapshot)
    assert made.source is not None
    assert (made.source.timeout_ms, made.source.connect_timeout_ms) == (2000, 2000)


def test_snapshot_restore_takes_the_options_of_a_node() -> None:
    made = plan("snapshot", "restore", "f", "--id", "n1", "--port", "9001", ANCHOR_HTTP_PORT="80")
    assert isinstance(made, RunSnapshot)
    settings = made.settings
    assert settings is not None
    assert (settings.node_id, settings.address) == ("n1", "127.0.0.1:9001")
    assert settings.http_address == "127.0.0.1:80"
    assert settings.directory == Path("data") / "n1"


def test_snapshot_restore_reads_the_file_that_the_node_will_read(tmp_path: Path) -> None:
    file = tmp_path / "anchor.toml"
    file.write_text('id = "n7"\nport = 9007\npeers = ["h:1"]\n')
    made = plan("snapshot", "restore", "f", "--config", str(file))
    assert isinstance(made, RunSnapshot)
    assert made.settings is not None
    assert (made.settings.node_id, made.settings.port) == ("n7", 9007)
    assert made.settings.peers == ()


@pytest.mark.parametrize("joining", ["bootstrap-expect = 3", "learner = true", "replace = true"])
def test_how_a_node_joins_is_for_later_too(tmp_path: Path, joining: str) -> None:
    file = tmp_path / "anchor.toml"
    file.write_text(f'id = "n7"\npeers = ["h:1"]\n{joining}\n')
    made = plan("snapshot", "restore", "f", "--config", str(file))
    assert isinstance(made, RunSnapshot)
    settings = made.settings
    assert settings is not None
    assert (settings.bootstrap_expect, settings.learner, settings.replace) == (0, False, False)
    made = plan("snapshot", "restore", "f", "--id=n7", ANCHOR_BOOTSTRAP_EXPECT="3")
    assert isinstance(made, RunSnapshot)
    for flag in ("--bootstrap-expect=3", "--learner", "--replace"):
        name = flag.split("=")[0]
        assert lines("snapshot", "restore", "f", "--id=n7", flag) == (
            f"{name}: a restore creates a new single-node cluster; remove this flag",
        )


def test_all_mistakes_of_snapshot_are_told_at_once() -> None:
    assert lines("snapshot") == ("snapshot: missing action; use save, info or restore",)
    assert lines("snapshot", "sve", "f") == (
        "snapshot: unknown action sve; use save, info or restore",
    )
    assert lines("snapshot", "info") == ("snapshot info: usage: snapshot info FILE",)
    assert lines("snapshot", "info", "") == ("snapshot info: the path is empty",)
    assert lines("snapshot", "info", "f", "--endpoints", "h:1") == (
        "--endpoints: does not apply to snapshot info",
    )
    assert lines("snapshot", "save", "f", "--json") == ("--json: does not apply to snapshot save",)
    assert lines("snapshot", "restore", "--peers", "h:1", "--cluster", "3") == (
        "snapshot restore: usage: snapshot restore FILE",
        "--cluster: restore the backup to one node, then join the others to it",
        "--peers: a restore creates a new single-node cluster; remove this flag",
        "--id: is required; name this node, for example --id node1",
    )


@pytest.mark.parametrize("verb", ["snapshot", "recover"])
def test_each_has_a_help_of_its_own(verb: str) -> None:
    for flag in ("--help", "-h"):
        made = plan(verb, flag)
        assert isinstance(made, Show)
        assert made.text.startswith(f"anchor {verb} ")
        assert all(len(line) <= 80 for line in made.text.splitlines())
    overview = plan("--help")
    assert isinstance(overview, Show)
    assert f"\n  {verb} " in overview.text


def test_their_flags_are_no_flags_of_a_node() -> None:
    assert "--members: applies to recover" in lines("--id", "n1", "--members", "n1=h:1")
    assert "--yes: applies to recover" in lines("--id", "n1", "--yes")
