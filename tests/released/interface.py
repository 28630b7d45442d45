"""Prints a version's public interface as JSON. Runs with the packages of any version.

The interface is every export of ``anchor.client`` with its signatures, and the parsed meaning of a
set of command lines. Later versions may add to it but not remove from it.
"""

from __future__ import annotations

import importlib
import inspect
import json
import re
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from typing import Any

import anchor.client

# The module and the name of the command-line parser, from the newest version to the oldest.
PARSERS = (
    ("anchor.cli.parse", "parse_command_line"),
    ("anchor.cli.plan", "plan_for"),
    ("anchor.plan", "plan_for"),
)

# The names that the releases use for the parser's internal classes and fields.
RELEASED_NAMES = {
    "RunSubcommand": "RunVerb",
    "UsageErrors": "Mistakes",
    "background": "behind",
    "connect_timeout_ms": "patience_ms",
    "subcommand": "verb",
}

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
# Where bc17e58 keeps the options of subcommands that no command line here gives.
IGNORED_FIELDS = {
    "allow_empty_values", "archive", "grace_ms", "is_confirmed", "is_dry_run", "is_exact",
    "is_forced", "limit", "message", "points", "prefix", "revisions", "timezone", "with_values",
}  # fmt: skip


def released_fields(plan: Any) -> dict[str, object]:
    """Return a subcommand's own flags as the fields that the releases have for them."""
    table = importlib.import_module("anchor.cli.parse.subcommands").SUBCOMMANDS
    users = importlib.import_module(f"anchor.cli.commands.{table['user list'].module}")
    return {
        **{name: plan.options.get(name) for name in ("revision", "since", "value")},
        **{f"{name}_ms": plan.options.get(name) for name in ("wait", "ttl")},
        **{f"as_{name}": f"--{name}" in plan.switches for name in ("json", "learner", "prefix")},
        "grants": users.requested_grants(plan) or None,
    }


def to_json(value: object) -> object:
    """Convert a plan, or a value inside one, to a JSON type."""
    if is_dataclass(value):
        ignored = HUMAN_READABLE_FIELDS | (IGNORED_FIELDS if hasattr(value, "operands") else set())
        names = (each.name for each in fields(value) if each.name not in ignored)
        described = {RELEASED_NAMES.get(name, name): getattr(value, name) for name in names}
        return described | (released_fields(value) if "switches" in described else {})
    return dict(value) if isinstance(value, Mapping) else str(value)


def plan_for(arguments: list[str], environ: Mapping[str, str]) -> object:
    """Parse a command line with the running version's parser."""
    for module, name in PARSERS:
        with suppress(ModuleNotFoundError):
            return getattr(importlib.import_module(module), name)(arguments, environ, "anchor")
    raise AssertionError("add this version's parser to PARSERS")


def describe_plan(arguments: list[str], environ: Mapping[str, str]) -> dict[str, object]:
    """Return the plan that a command line parses to."""
    plan = plan_for(arguments, environ)
    kind = type(plan).__name__
    return {"kind": RELEASED_NAMES.get(kind, kind), "plan": plan}


def flags_in_help() -> set[str]:
    """Return every flag that appears in a help text."""
    plans = [
        plan_for([*subcommand, "--help"], {})
        for subcommand in ([], *([each] for each in SUBCOMMANDS))
    ]
    plans += [plan_for(["help", page], {}) for page in ("flags", "reference-commands")]
    found = {flag for plan in plans for flag in re.findall(r"--[a-z][a-z-]+", str(plan))}
    return {flag for flag in found if not flag.endswith("-")}  # 0.7.0 wraps lines inside flags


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
