"""A scenario that runs every subcommand and records its output and exit code."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.released.transcripts import Step
from tests.support.cluster.processes import NodeProcess
from tests.support.released.running import run_subcommand
from tests.support.released.versions import ROOT

TABLES = {"status", "members", "leader"}
SENTENCES = {"--version", "snapshot", "recover"}
LINES = '{"key":"many/1","value":"1"}\n{"key":"/w==","key_encoding":"base64","value":"2"}\n'


def every_subcommand(endpoints: str, directory: Path, extra: NodeProcess) -> list[tuple[str, str]]:
    """Return command lines with their standard input, for a healthy, empty cluster.

    ``extra`` must be a learner; the commands remove it.
    """
    flags = f"--endpoints {endpoints}"
    restored = f"--dir {directory}/restored"
    node = f"{extra.node_id} {extra.address}"
    return [
        (f"put a 1 {flags}", ""),
        (f"put b - {flags}", "\x00\xff\n"),
        (f"get b {flags}", ""),
        (f"get a --consistency stale --timeout 5s {flags}", ""),
        (f"del a {flags}", ""),
        (f"get a {flags}", ""),
        (f"import - {flags}", LINES),
        (f"import - {flags}", "{"),
        (f"ls {flags}", ""),
        (f"ls many/ --consistency lease {flags}", ""),
        (f"export {flags}", ""),
        (f"export {directory}/exported {flags}", ""),
        (f"import {directory}/exported {flags}", ""),
        (f"export {directory}/app/ {flags}", ""),
        (f"import - {flags}", '{"key":"partial","value":"1"}\n{'),
        (f"get partial {flags}", ""),
        (f"del partial {flags}", ""),
        (f"snapshot save {directory}/backup {flags}", ""),
        (f"snapshot info {directory}/backup", ""),
        (f"snapshot info {directory}/backup --json", ""),
        (f"snapshot restore {directory}/backup --id one --port 9001 {restored}", ""),
        (f"recover --show {restored}", ""),
        (f"recover --show --json {restored}", ""),
        (f"recover --members one=127.0.0.1:9001 --yes {restored}", ""),
        *((f"{subcommand} {flags}", "") for subcommand in ("status", "members", "leader")),
        *((f"{subcommand} --json {flags}", "") for subcommand in ("status", "members", "leader")),
        (f"member add {node} --learner {flags}", ""),
        (f"member promote {extra.node_id} {flags}", ""),
        (f"member promote nobody {flags}", ""),
        (f"leader transfer node2 {flags}", ""),
        (f"leader transfer node1 {flags}", ""),
        (f"member remove {extra.node_id} {flags}", ""),
        ("--version", ""),
        ("nonsense", ""),
    ]


def without_a_leader(endpoints: str) -> list[tuple[str, str]]:
    """Return command lines for a cluster in which one of three nodes is left."""
    flags = f"--endpoints {endpoints}"
    return [
        (f"get b --timeout 6s {flags}", ""),  # the node itself waits for 5 s
        (f"get b --consistency stale {flags}", ""),
        (f"leader --timeout 2s {flags}", ""),
        (f"members {flags}", ""),
        (f"status {flags}", ""),
        ("get b --endpoints 127.0.0.1:1 --timeout 100ms", ""),
    ]


def run_subcommands(sources: Path | None, lines: list[tuple[str, str]]) -> list[Step]:
    """Run the command lines in order with the given version."""
    steps = []
    for line, stdin in lines:
        # Some output names the program, so this never runs a built file.
        done = run_subcommand(sources or ROOT, *line.split(), stdin=stdin.encode("latin-1"))
        output = parse_output(line.split(), done.stdout.decode("latin-1"))
        steps.append(Step(line, {"exit code": done.returncode, **output}))
    return steps


def parse_output(words: list[str], output: str) -> dict[str, Any]:
    """Parse output as a script would: tables by column position, sentences by word."""
    if ("--json" in words or words[0] == "txn") and output:
        return {"json": json.loads(output)}
    if words[0] in TABLES:
        return {"rows": [dict(enumerate(line.split())) for line in output.splitlines()]}
    return {"words": output.split()} if words[0] in SENTENCES else {"text": output}
