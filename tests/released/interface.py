"""Prints a version's public interface as JSON. Runs with the packages of any version.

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

# Each version keeps the command-line parser in a different module.
try:
    from anchor.cli.parse import plan_for
except ModuleNotFoundError:
    try:
        from anchor.cli.plan import plan_for  # type: ignore[import-not-found,no-redef]
    except ModuleNotFoundError:
        from anchor.plan import plan_for  # type: ignore[import-not-found,no-redef]

VERBS = (
    "get", "put", "del", "ls", "import", "export", "status", "members", "leader", "dashboard",
    "snapshot", "recover", "watch", "txn", "lock", "elect", "ready", "token", "user", "secure",
    "install", "uninstall",
)  # fmt: skip

# Node flags, each with a value that is not the default.
FLAGS_OF_NODES = {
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


def signature(function: Any) -> dict[str, object]:  # noqa: ANN401 - any callable
    """Describe the positional parameters, the required ones and the defaults."""
    parameters = [
        each
        for each in inspect.signature(function).parameters.values()
        if each.kind not in {each.VAR_POSITIONAL, each.VAR_KEYWORD}
    ]
    by_place = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
    needed = [each for each in parameters if each.default is each.empty]
    return {
        "by place": dict(enumerate(by_place)),
        "needed": [each.name for each in needed],
        "defaults": {
            each.name: "a function" if callable(each.default) else repr(each.default)
            for each in parameters
            if each not in needed
        },
    }


def described(thing: type) -> dict[str, object]:
    """Describe a class: its constructor, base classes and public members."""
    public = {name: each for name, each in inspect.getmembers(thing) if not name.startswith("_")}
    return {
        "made": signature(thing.__init__),  # type: ignore[misc]  # exactly this class is meant
        "is": {each.__name__: True for each in thing.__mro__},
        "has": {
            name: signature(each) if inspect.isfunction(each) else "a value"
            for name, each in public.items()
        },
    }


FOR_PEOPLE = {"text", "lines", "hint", "warnings"}


def plain(thing: object) -> object:
    """Convert a plan, or a value inside one, to a JSON type."""
    if is_dataclass(thing):
        fields_ = {each.name: getattr(thing, each.name) for each in fields(thing)}
        return {name: value for name, value in fields_.items() if name not in FOR_PEOPLE}
    return dict(thing) if isinstance(thing, Mapping) else str(thing)


def meaning(arguments: list[str], environ: Mapping[str, str]) -> dict[str, object]:
    """Return the plan that a command line parses to."""
    plan = plan_for(arguments, environ, "anchor")
    return {"kind": type(plan).__name__, "plan": plan}


def flags_in_help() -> set[str]:
    """Return every flag that appears in a help text."""
    plans = [
        plan_for([*verb, "--help"], {}, "anchor") for verb in ([], *([each] for each in VERBS))
    ]
    return {flag for plan in plans for flag in re.findall(r"--[a-z][a-z-]+", str(plan))}


def main() -> None:
    """Print the interface."""
    written = "".join(f'{name} = "{value}"\n' for name, value in FLAGS_OF_NODES.items())
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(written)
        file.flush()
        lines = {
            "all flags": meaning([w for n, v in FLAGS_OF_NODES.items() for w in (f"--{n}", v)], {}),
            "all variables": meaning(
                [], {f"ANCHOR_{n.upper().replace('-', '_')}": v for n, v in FLAGS_OF_NODES.items()}
            ),
            "a file": meaning(["--config", file.name], {}),
            **{line: meaning(line.split(), {}) for line in COMMAND_LINES},
        }
    names = {name: described(getattr(anchor.client, name)) for name in anchor.client.__all__}
    flags = dict.fromkeys(sorted(flags_in_help()), True)
    steps = [("anchor.client", names), *lines.items(), ("--help", flags)]
    print(json.dumps(steps, default=plain))


if __name__ == "__main__":
    main()
