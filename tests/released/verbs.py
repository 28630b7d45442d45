"""A scenario that runs every subcommand and records its output and exit code."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from tests.released.running import run_script
from tests.released.transcripts import Step

if TYPE_CHECKING:
    from pathlib import Path

    from tests.cluster.processes import NodeProcess

TABLES = {"status", "members", "leader"}
SENTENCES = {"--version", "snapshot", "recover"}
LINES = '{"key":"many/1","value":"1"}\n{"key":"/w==","key_encoding":"base64","value":"2"}\n'


def every_verb(endpoints: str, directory: Path, extra: NodeProcess) -> list[tuple[str, str]]:
    """Return command lines with their standard input, for a healthy, empty cluster.

    ``extra`` must be a learner; the commands remove it.
    """
    at = f"--endpoints {endpoints}"
    restored = f"--dir {directory}/restored"
    node = f"{extra.node_id} {extra.address}"
    return [
        (f"put a 1 {at}", ""),
        (f"put b - {at}", "\x00\xff\n"),
        (f"get b {at}", ""),
        (f"get a --consistency stale --timeout 5s {at}", ""),
        (f"del a {at}", ""),
        (f"get a {at}", ""),
        (f"import - {at}", LINES),
        (f"import - {at}", "{"),
        (f"ls {at}", ""),
        (f"ls many/ --consistency lease {at}", ""),
        (f"export {at}", ""),
        (f"export {directory}/exported {at}", ""),
        (f"import {directory}/exported {at}", ""),
        (f"snapshot save {directory}/backup {at}", ""),
        (f"snapshot info {directory}/backup", ""),
        (f"snapshot info {directory}/backup --json", ""),
        (f"snapshot restore {directory}/backup --id one --port 9001 {restored}", ""),
        (f"recover --show {restored}", ""),
        (f"recover --show --json {restored}", ""),
        (f"recover --members one=127.0.0.1:9001 --yes {restored}", ""),
        *((f"{verb} {at}", "") for verb in ("status", "members", "leader")),
        *((f"{verb} --json {at}", "") for verb in ("status", "members", "leader")),
        (f"member add {node} --learner {at}", ""),
        (f"member promote {extra.node_id} {at}", ""),
        (f"member promote nobody {at}", ""),
        (f"leader transfer node2 {at}", ""),
        (f"leader transfer node1 {at}", ""),
        (f"member remove {extra.node_id} {at}", ""),
        ("--version", ""),
        ("nonsense", ""),
    ]


def without_a_leader(endpoints: str) -> list[tuple[str, str]]:
    """Return command lines for a cluster in which one of three nodes is left."""
    at = f"--endpoints {endpoints}"
    return [
        (f"get b --timeout 6s {at}", ""),  # the node itself waits for 5 s
        (f"get b --consistency stale {at}", ""),
        (f"leader --timeout 2s {at}", ""),
        (f"members {at}", ""),
        (f"status {at}", ""),
        ("get b --endpoints 127.0.0.1:1 --timeout 100ms", ""),
    ]


def run_verbs(sources: Path | None, lines: list[tuple[str, str]]) -> list[Step]:
    """Run the command lines in order with the given version."""
    commands = json.dumps([(line.split(), given) for line, given in lines])
    outcomes = json.loads(run_script(sources, "commands.py", stdin=commands.encode()))
    return [
        Step(line, {"exit code": code, **read(line.split(), said)})
        for (line, _), (code, said) in zip(lines, outcomes, strict=True)
    ]


def read(words: list[str], said: str) -> dict[str, Any]:
    """Parse output as a script would: tables by column position, sentences by word."""
    if ("--json" in words or words[0] == "txn") and said:
        return {"json": json.loads(said)}
    if words[0] in TABLES:
        return {"rows": [dict(enumerate(line.split())) for line in said.splitlines()]}
    return {"words": said.split()} if words[0] in SENTENCES else {"text": said}
