"""Prints a version's public interface as JSON. Also runs with the last release's packages.

The interface is every export of ``anchor.client`` with its signatures, and the parsed meaning of a
set of command lines. Later versions may add to it but not remove from it.
"""

from __future__ import annotations

import inspect
import json
import re
import tempfile
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from typing import Any

import anchor.client
from anchor.cli.parse import parse_command_line

SUBCOMMANDS = (
    "get", "put", "del", "ls", "import", "export", "status", "members", "leader", "dashboard",
    "snapshot", "recover", "watch", "txn", "lock", "elect", "ready", "token", "user", "secure",
    "install", "uninstall", "cron", "edit", "log", "diff", "undo", "revert", "compact", "exec",
    "locks", "sync", "rollout", "register", "services", "du", "top", "slow", "doctor", "bench",
    "member", "witness", "backup",
)  # fmt: skip

# Node flags, each with a value that is not the default.
NODE_FLAGS = {
    "id": "n1", "port": "9001", "http-port": "8001", "dir": "/d", "peers": "a:1,b:2",
    "host": "127.0.0.2", "advertise": "c:3", "http-advertise": "d", "election-timeout": "2s",
    "heartbeat": "150", "request-timeout": "1m", "max-value-bytes": "64KiB", "max-sessions": "7",
    "snapshot-entries": "77", "snapshot-bytes": "1MB", "snapshot-rate": "200000",
    "quota-bytes": "1GiB", "log-level": "debug", "log-format": "json",
}  # fmt: skip
COMMAND_LINES = (
    "--id n1",
    "--id n1 --peers a:1 --learner",
    "--id n1 --peers a:1 --replace",
    "--id n1 --peers a:1,b:1 --bootstrap-expect 3",
    "--id n1 --host 0.0.0.0 --advertise a",
    "--cluster 3",
    "--cluster 5 --port 9001 --http-port 8001 --dir /d --heartbeat 100ms",
    "--id n1 --tui --theme light --ascii --read-only",
    "dashboard --endpoints a:1,b:2 --theme mono",
    "get k", "get k --endpoints a:1 --timeout 3 --consistency lease", "put k v", "put k", "put k -",
    "put -- -k -v", "del k", "ls", "ls p --consistency stale", "import f", "export", "export f",
    "status", "status --json", "members --json", "leader --json", "leader transfer",
    "leader transfer n2 --timeout 500ms", "member add n4 h:1", "member add n4 h:1 --learner",
    "member remove n4", "member promote n4",
    "snapshot save f --endpoints a:1 --consistency stale", "snapshot info f --json",
    "snapshot restore f --id n1 --port 9001 --http-port 8001 --dir /d",
    "recover --dir /d --show --json", "recover --dir /d --members n1=a:1,n2=b:2 --yes",
    "--version", "", "--port 9001", "--id n1 --nonsense", "get", "nonsense",
)  # fmt: skip


def signature(function: Any) -> dict[str, object]:
    """Describe the positional parameters, the required ones and the defaults."""
    parameters = [
        each
        for each in inspect.signature(function).parameters.values()
        if each.kind not in {each.VAR_POSITIONAL, each.VAR_KEYWORD}
    ]
    positional = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
    required = [each for each in parameters if each.default is each.empty]
    return {
        "by place": dict(enumerate(positional)),
        "accepted": {each.name: True for each in parameters},
        "needed": [each.name for each in required],
        "defaults": {
            each.name: "a function" if callable(each.default) else repr(each.default)
            for each in parameters
            if each not in required
        },
    }


def describe_class(value: type) -> dict[str, object]:
    """Describe a class: its constructor, base classes and public members."""
    public = {name: each for name, each in inspect.getmembers(value) if not name.startswith("_")}
    return {
        "made": signature(value.__init__),  # type: ignore[misc]  # exactly this class is meant
        "is": {each.__name__: True for each in value.__mro__},
        "has": {
            name: signature(each) if inspect.isfunction(each) else "a value"
            for name, each in public.items()
        },
    }


HUMAN_READABLE_FIELDS = {"text", "lines", "hint", "warnings"}


def to_json(value: object) -> object:
    """Convert a plan, or a value inside one, to a JSON type."""
    if is_dataclass(value):
        names = (each.name for each in fields(value) if each.name not in HUMAN_READABLE_FIELDS)
        return {name: getattr(value, name) for name in names}
    if isinstance(value, frozenset):
        return sorted(map(str, value))
    return dict(value) if isinstance(value, Mapping) else str(value)


def describe_plan(arguments: list[str], environ: Mapping[str, str]) -> dict[str, object]:
    """Return the plan that a command line parses to."""
    plan = parse_command_line(arguments, environ, "anchor")
    return {"kind": type(plan).__name__, "plan": plan}


def flags_in_help() -> set[str]:
    """Return every flag that appears in a help text."""
    lines = [[*subcommand, "--help"] for subcommand in ([], *([each] for each in SUBCOMMANDS))]
    lines += [["help", page] for page in ("flags", "reference-commands")]
    texts = (str(parse_command_line(line, {}, "anchor")) for line in lines)
    return {flag for text in texts for flag in re.findall(r"--[a-z][a-z-]+", text)}


def main() -> None:
    """Print the interface."""
    toml = "".join(f'{name} = "{value}"\n' for name, value in NODE_FLAGS.items())
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(toml)
        file.flush()
        lines = {
            "all flags": describe_plan(
                [w for n, v in NODE_FLAGS.items() for w in (f"--{n}", v)], {}
            ),
            "all variables": describe_plan(
                [], {f"ANCHOR_{n.upper().replace('-', '_')}": v for n, v in NODE_FLAGS.items()}
            ),
            "a file": describe_plan(["--config", file.name], {}),
            **{line: describe_plan(line.split(), {}) for line in COMMAND_LINES},
        }
    names = {name: describe_class(getattr(anchor.client, name)) for name in anchor.client.__all__}
    flags = dict.fromkeys(sorted(flags_in_help()), True)
    steps = [("anchor.client", names), *lines.items(), ("--help", flags)]
    print(json.dumps(steps, default=to_json).replace(file.name, "<file>"))


if __name__ == "__main__":
    main()
