"""Parses the subcommands that send requests to a cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.cli.config import value_types
from anchor.cli.config.loader import read_environment, read_flags, unknown_variables
from anchor.cli.config.options import NODE_FILE_OPTION, NODE_OPTIONS, VERB_OPTIONS
from anchor.cli.config.value_types import printable
from anchor.cli.help import VERBS, WITH_CONSISTENCY, WITH_JSON, of_verb
from anchor.cli.parse.actions import DEFAULT_CONNECT_TIMEOUT_MS, Mistakes, Plan, RunVerb, Show
from anchor.cli.parse.sources import SWITCHES, Sources, ask_node_of_file, variables_of

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence

_WITH_COMMAND = frozenset({"lock", "elect"})
_MAY_HAVE_COMMAND = _WITH_COMMAND | {"watch"}

CHANGE_TIMEOUT_MS = 35_000
"""Exceeds the node's 30 s timeout for a membership change, so that its response arrives."""


def plan_for(verb: str, arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for a client subcommand."""
    problems: list[str] = []
    elsewhere = dict.fromkeys(
        (option.flag for option in NODE_OPTIONS), f"is a node option; use --endpoints with {verb}"
    )
    switches = {*SWITCHES, "--json", *VERBS[verb].switches}
    options = [*VERB_OPTIONS, NODE_FILE_OPTION, *VERBS[verb].options]
    arguments, command = _take_command(verb, arguments, problems)
    flags = read_flags(arguments, options, switches, problems, elsewhere)
    if flags.switches & {"--help", "-h"}:
        return Show(of_verb(verb, program))
    # An invalid variable is an error only for the subcommands that use it.
    reads = verb in WITH_CONSISTENCY
    used = [option for option in VERB_OPTIONS if option.name != "consistency" or reads]
    from_environment = read_environment(environ, used, problems, flags.options)
    sources = Sources({**from_environment, **flags.options}, problems)
    ask_node_of_file(sources, flags, problems)
    operands = flags.positionals[len(verb.split()) :]
    low, high = VERBS[verb].operands
    # An unknown flag may have consumed an operand as its value; avoid a second error.
    if not low <= len(operands) <= high and not flags.unknown:
        problems.append(f"{verb}: usage: {VERBS[verb].synopsis}")
    if not reads and "consistency" in flags.options:
        problems.append(f"--consistency: applies to get, ls and export, not to {verb}")
    if verb not in WITH_JSON and "--json" in flags.switches:
        problems.append(f"--json: applies to status, members and leader, not to {verb}")
    as_prefix = "--prefix" in flags.switches
    problems += _wrong_operands(verb, operands[:high], as_prefix=as_prefix)
    if problems:
        dash = "  Put '--' before a key or value that starts with '-'."
        dash = dash if high and flags.unknown and verb not in _MAY_HAVE_COMMAND else ""
        return Mistakes(tuple(dict.fromkeys(problems)), f"Try: {program} {verb} --help{dash}")
    given = {
        setting: sources.get(option)
        for option, setting in (
            ("endpoints", "endpoints"), ("timeout", "timeout_ms"), ("consistency", "consistency"),
            ("wait", "wait_ms"), ("revision", "revision"), ("since", "since"),
            ("ttl", "ttl_ms"), ("value", "value"),
        )
        if option in sources.given
    }  # fmt: skip
    if verb.startswith("member "):
        given.setdefault("timeout_ms", CHANGE_TIMEOUT_MS)
    return RunVerb(
        verb,
        operands,
        patience_ms=sources.get("timeout", DEFAULT_CONNECT_TIMEOUT_MS),
        as_json="--json" in flags.switches,
        as_learner="--learner" in flags.switches,
        as_prefix=as_prefix,
        command=command,
        grants=_grants(sources, flags.switches),
        variables=variables_of(sources, flags),
        warnings=tuple(unknown_variables(environ)),
        **given,
    )


def _grants(sources: Sources, switches: Container[str]) -> dict[str, object] | None:
    """Return the requested permissions in the HTTP API's format, or None if there are none."""
    grants: dict[str, object] = {
        name: [
            *({"prefix": prefix} for prefix in sources.get(name, ())),
            *({"key": key} for key in sources.get(f"{name}-key", ())),
        ]
        for name in ("read", "write")
    }
    grants |= {"state": "--state" in switches, "admin": "--admin" in switches}
    return {name: granted for name, granted in grants.items() if granted} or None


def _take_command(
    verb: str, arguments: Sequence[str], problems: list[str]
) -> tuple[Sequence[str], tuple[str, ...]]:
    """Split off the command after ``--``, for the subcommands that run one."""
    if verb in _MAY_HAVE_COMMAND and "--" in arguments:
        at = arguments.index("--")
        if len(arguments) == at + 1:
            problems.append("--: must be followed by the command to run")
        return arguments[:at], tuple(arguments[at + 1 :])
    if verb in _WITH_COMMAND:
        problems.append(f"{verb}: usage: {VERBS[verb].synopsis}")
    return arguments, ()


def _wrong_operands(verb: str, operands: Sequence[str], *, as_prefix: bool) -> list[str]:
    """Return errors for operands that every node would reject."""
    if verb in {"get", "put", "del", "watch"}:
        if operands[:1] == ("",) and as_prefix:
            return ["del: an empty prefix would delete all keys"] if verb == "del" else []
        if operands[:1] == ("",):
            return [f"{verb}: the key is empty; a key must have at least one byte"]
        return []
    if verb in _WITH_COMMAND:
        return [f"{verb}: the name is empty"] if operands[:1] == ("",) else []
    if verb in {"ls", "import", "export", "txn"} or verb.startswith(("token ", "user ")):
        return []
    wrong = []
    for text, check in zip(operands, (value_types.node_id, value_types.address), strict=False):
        try:
            check(text)
        except ValueError as error:
            wrong.append(f"{verb}: {printable(text, 80)}: {error}")
    return wrong
