"""Finds out which kind of plan a command line asks for."""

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
    """Decide what to do. ``arguments`` come without the program's name, which is ``program``."""
    plan = _plan(arguments, environ, program)
    if isinstance(plan, Mistakes):  # what says why may repeat what was typed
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
        f"{printable(word, 60)}: is neither a flag nor a verb{_guess(word)}"
        for word in flags.positionals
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
        from anchor.cli.parse import dashboard  # noqa: PLC0415 - the others need none of it

        return dashboard.in_front_of(made, sources, arguments)
    return made


def _plan_any_verb(
    verb: str, arguments: Sequence[str], environ: Mapping[str, str], program: str
) -> Plan:
    if verb == "secure":
        from anchor.cli.parse import secure  # noqa: PLC0415 - the others need none of it

        return secure.plan_for(arguments, environ, program)
    if verb in {"install", "uninstall"}:
        from anchor.cli.parse import service  # noqa: PLC0415 - the others need none of it

        return service.plan_for(verb, arguments, environ, program)
    if verb in OFFLINE_VERBS:
        from anchor.cli.parse import offline  # noqa: PLC0415 - the others need none of it

        return offline.plan_for(verb, arguments, environ, program)
    if verb == "dashboard":
        from anchor.cli.parse import dashboard  # noqa: PLC0415 - the others need none of it

        return dashboard.plan_for(arguments, environ, program)
    from anchor.cli.parse import client_commands as verbs  # noqa: PLC0415 - the others need none of it

    return verbs.plan_for(verb, arguments, environ, program)


def _plan_help(words: Sequence[str], environ: Mapping[str, str], program: str) -> Plan:
    """Show a page of the manual, or the help of a verb, if one is named after ``help``."""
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
    wrong = f"help: {printable(name, 60)}: is neither a page nor a verb{_guess(name)}"
    return Mistakes((f"{wrong}; the pages are {', '.join(pages)}",))


def _verb_in(arguments: Sequence[str]) -> str | None:
    """Find the verb: the first words that are no flags and no flags' values."""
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
    option.flag: "belongs to the verbs, such as get, put and status" for option in VERB_OPTIONS
} | {
    "--json": "belongs to status, members and leader",
    **{f"--{name}": "belongs to recover" for name in ("members", "show", "yes")},
}


def _guess(word: str) -> str:
    import difflib  # noqa: PLC0415 - only mistakes pay for it

    if re.search(r":[0-9]+$", word):
        return "; put commas between addresses"
    if word == "member":
        return "; say member add, member remove or member promote"
    verbs = [*VERBS, "dashboard", *OFFLINE_VERBS]
    close = difflib.get_close_matches(word, verbs, n=1)
    return f"; did you mean {close[0]}?" if close else ""
