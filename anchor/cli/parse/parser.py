"""The top-level parser: identifies the subcommand and delegates to its parser."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from anchor.cli import manual
from anchor.cli.config.loader import read_flags, unknown_variables
from anchor.cli.config.options import (
    DASHBOARD_OPTIONS,
    NODE_OPTIONS,
    OFFLINE_OPTIONS,
    OFFLINE_SWITCHES,
    SECURE_OPTIONS,
    VERB_OPTIONS,
)
from anchor.cli.config.value_types import printable
from anchor.cli.help import OFFLINE_VERBS, VERBS, hint, overview
from anchor.cli.parse.actions import Mistakes, Show
from anchor.cli.parse.node import NOT_WITH_CLUSTER, plan_cluster, plan_node
from anchor.cli.parse.sources import SWITCHES, merged
from anchor.settings import VERSION

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from anchor.cli.parse.actions import Plan


def plan_for(arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``arguments``, which exclude the program name ``program``."""
    plan = _plan(arguments, environ, program)
    if isinstance(plan, Mistakes):  # the errors may quote user input
        return Mistakes(tuple(map(printable, plan.lines)), plan.hint, plan.warnings)
    return plan


def _plan(arguments: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    verb = _verb_in(arguments)
    if verb is not None:
        return _plan_any_verb(verb, arguments, environ, program)
    problems: list[str] = []
    options = (*NODE_OPTIONS, *DASHBOARD_OPTIONS)
    flags = read_flags(arguments, options, SWITCHES, problems, _FLAGS_OF_VERBS)
    if flags.switches & {"--help", "-h"} or flags.positionals[:1] == ("help",):
        return _plan_help(flags.positionals, environ, program)
    if "--version" in flags.switches:
        return Show(f"anchor {VERSION}")
    problems += [
        f"{printable(word, 60)}: unknown subcommand{_guess(word)}" for word in flags.positionals
    ]
    decided = {*flags.options, *(NOT_WITH_CLUSTER if "cluster" in flags.options else ())}
    sources = merged(flags, environ, options, problems, decided)
    sources.all_read = sources.all_read and not flags.positionals
    warnings = (*unknown_variables(environ), *sources.doubts())
    made = (plan_cluster if "cluster" in sources.given else plan_node)(sources, warnings)
    if problems:
        nothing = not (arguments or sources.given)
        return Mistakes(tuple(problems), hint(program, first_time=nothing), warnings)
    if sources.get("tui"):
        from anchor.cli.parse import dashboard  # noqa: PLC0415 - imported on demand

        return dashboard.in_front_of(made, sources, arguments)
    return made


def _plan_any_verb(
    verb: str, arguments: Sequence[str], environ: Mapping[str, str], program: str
) -> Plan:
    if verb == "secure":
        from anchor.cli.parse import secure  # noqa: PLC0415 - imported on demand

        return secure.plan_for(arguments, environ, program)
    if verb in {"install", "uninstall"}:
        from anchor.cli.parse import service  # noqa: PLC0415 - imported on demand

        return service.plan_for(verb, arguments, environ, program)
    if verb in OFFLINE_VERBS:
        from anchor.cli.parse import offline  # noqa: PLC0415 - imported on demand

        return offline.plan_for(verb, arguments, environ, program)
    if verb == "dashboard":
        from anchor.cli.parse import dashboard  # noqa: PLC0415 - imported on demand

        return dashboard.plan_for(arguments, environ, program)
    from anchor.cli.parse import client_commands as verbs  # noqa: PLC0415 - imported on demand

    return verbs.plan_for(verb, arguments, environ, program)


def _plan_help(words: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Return the plan for ``help``: the overview, a subcommand's help or a manual page."""
    command, *words = words or ("",)
    if command != "help" or not words:
        return Show(overview(program))
    verb = _verb_in(words)
    if verb is not None:
        return _plan_any_verb(verb, [*verb.split(), "--help"], environ, program)
    pages = manual.pages()
    name = " ".join(words).lower()
    if name in pages:
        return Show(manual.page(name), is_page=True)
    wrong = f"help: {printable(name, 60)}: unknown page or subcommand{_guess(name)}"
    return Mistakes((f"{wrong}; the pages are {', '.join(pages)}",))


def _verb_in(arguments: Sequence[str]) -> str | None:
    """Return the subcommand named by the first one or two positional arguments, if any."""
    options = (
        *NODE_OPTIONS, *DASHBOARD_OPTIONS, *VERB_OPTIONS, *OFFLINE_OPTIONS,
        *SECURE_OPTIONS,
        *(option for verb in VERBS.values() for option in verb.options),
    )  # fmt: skip
    switches = (switch for verb in VERBS.values() for switch in verb.switches)
    words = read_flags(arguments, options, (*SWITCHES, "--json", *OFFLINE_SWITCHES, *switches), [])
    for count in (2, 1):
        verb = " ".join(words.positionals[:count])
        if verb in {*VERBS, "dashboard", *OFFLINE_VERBS}:
            return verb
    return None


_FLAGS_OF_VERBS = {
    option.flag: "applies to subcommands such as get, put and status" for option in VERB_OPTIONS
} | {
    "--json": "applies to status, members and leader",
    **{f"--{name}": "applies to recover" for name in ("members", "show", "yes")},
}


def _guess(word: str) -> str:
    import difflib  # noqa: PLC0415 - only needed on errors

    if re.search(r":[0-9]+$", word):
        return "; separate addresses with commas"
    verbs = [*VERBS, "dashboard", *OFFLINE_VERBS]
    if group := [verb for verb in verbs if verb.startswith(f"{word} ")]:
        return f"; use {', '.join(group[:-1])} or {group[-1]}" if group[1:] else ""
    close = difflib.get_close_matches(word, verbs, n=1)
    return f"; did you mean {close[0]}?" if close else ""
