"""Command lines, environment variables and configuration files, as users might write them.

An input has three sections separated by blank lines: arguments (one per line), variables (one per
line), and a configuration file.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from anchor.cli.commands.access.secure import SECURE_OPTIONS
from anchor.cli.commands.backups.recover import MEMBERS_OPTION
from anchor.cli.commands.installation.install import RunInstall
from anchor.cli.options.options import (
    DASHBOARD_OPTIONS,
    NODE_OPTIONS,
    SUBCOMMAND_OPTIONS,
)
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.cli.parse.subcommands import SUBCOMMANDS
from anchor.cli.serve import settings_file
from anchor.cli.serve.settings_file import Setting
from anchor.conventions.text import printable
from anchor.settings import Settings, split_address
from tests.fuzzing.target import Target, kind_of, require

OPTIONS = [
    *NODE_OPTIONS,
    *SUBCOMMAND_OPTIONS,
    *DASHBOARD_OPTIONS,
    MEMBERS_OPTION,
    *SECURE_OPTIONS,
]
NODE = b"--id\nn1\n--port=9001\n--peers\na.example:9001,[::1]:9002"
VARIABLES = b"ANCHOR_HEARTBEAT=100ms\nANCHOR_LOG_LEVEL='debug'\nANCHOR_PORT=tcp://10.0.0.1:7001"
FILE = b"""# a node
id = "n1"
port = 9001
peers = ["a:9001", "b:9001"]
learner = false
election-timeout = "1s"
quota_bytes = "10 GiB"
"""
SEEDS = [
    b"\n\n".join(parts)
    for parts in (
        (NODE, VARIABLES, b""),
        (b"--http-port=9000", VARIABLES, FILE),
        (b"--cluster\n3\n--tui", b"ANCHOR_DIR=/nowhere", FILE),
        (b"--id=n\n--secure\n/nowhere\n--host\n0.0.0.0\n--advertise\nh", b"A=b", b""),
        (b"recover\n--dir\n/nowhere\n--members\nn1=h:1,n2=h:2\n--yes", b"A=b", b""),
        (b"secure\nnew\n/nowhere\n--node\nn1=h,10.0.0.1\n--user\nu", b"A=b", b""),
        (b"snapshot\nrestore\nf\n--id\nn1", b"A=b", FILE),
        (b"lock\nx\n--ttl\n5s\n--wait=1m\n--\nsleep\n1", b"ANCHOR_ENDPOINTS=h:1,https://h:2", b""),
        (b"install\n--id\nn1", b"A=b", FILE),
        (b"help\nflags", b"A=b", b""),
        *(
            (f"{subcommand}\na\nb".replace(" ", "\n").encode(), b"A=b", b"")
            for subcommand in SUBCOMMANDS
        ),
    )
]
TOKENS = [f"\n{each.flag}\n".encode() for each in OPTIONS]
TOKENS += [f"\n{each.variable}=".encode() for each in OPTIONS]
TOKENS += [f"\n{each.name} = ".encode() for each in OPTIONS]
TOKENS += [
    b"1ms",
    b"1e9GiB",
    b"[::1]:1",
    b"::",
    b"%eth0",
    b"0x10",
    b"\n\n",
    b"[a]\n",
    b"'''",
    b"-1",
]


class SettingsParser:
    """Parses inputs as anchor does at startup, using ``file`` as the configuration file."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def fuzz(self, data: bytes) -> set[str]:
        """Parse all settings without running anything. Declared: one-line usage errors."""
        argument_lines, _, rest = data.partition(b"\n\n")
        variables, _, content = rest.partition(b"\n\n")
        arguments = [word.decode(errors="surrogateescape") for word in argument_lines.split(b"\n")]
        environ = dict(
            line.decode(errors="surrogateescape").split("=", 1)
            for line in variables.split(b"\n")
            if b"=" in line
        )
        if content:
            self._file.write_bytes(content)
            environ["ANCHOR_CONFIG"] = str(self._file)
        plan = parse_command_line(arguments, environ, "anchor")
        for line in getattr(plan, "warnings", ()):
            require(_is_line(line), "a warning is not one printable line", line)
        if isinstance(plan, UsageErrors):
            for line in plan.lines:
                require(_is_line(line), "an error is not one printable line", line)
            return {kind_of(ValueError(line.partition(": ")[2])) for line in plan.lines}
        settings: Settings | None = getattr(plan, "settings", None)
        if settings is not None:
            for address in (settings.address, settings.http_address, *settings.peers):
                split_address(address)
        if isinstance(plan, RunInstall):
            _check_file(content.decode(errors="replace"), plan.changes)
        return {type(plan).__name__}


def _is_line(text: str) -> bool:
    """Return whether the text is one line without terminal control characters."""
    return printable(text, 1 << 20) == text


def _check_file(text: str, changes: Mapping[str, Setting]) -> None:
    """Check that editing a file applies the changes and keeps all other settings."""
    try:
        before = settings_file.parse_settings(text)
    except ValueError:  # ``install`` reports an invalid file earlier
        return
    after = settings_file.apply_changes(text, changes)
    require(
        settings_file.parse_settings(after) == {**before, **changes},
        "wrong settings after the edit",
        after,
    )
    settings_file.differences(text, after)


@contextmanager
def open_target(_recorded: Path | None = None) -> Iterator[Target]:
    """Yield the target, with a valid command of each kind as seeds."""
    with tempfile.TemporaryDirectory() as directory:
        yield Target(SettingsParser(Path(directory) / "c.toml").fuzz, SEEDS, TOKENS)
