"""Builds the shell commands that messages suggest, with the user's endpoints and credentials."""

from __future__ import annotations

import os
import re
import shlex
import sys

from anchor.cli.options.options import CLIENT_OPTIONS, TOKEN_VARIABLE
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS, RunSubcommand
from anchor.cli.usage.help import program_name


def command_line(plan: RunSubcommand, *words: str) -> str:
    """Return a shell command that runs a subcommand on the plan's cluster, as the plan's user."""
    return with_program(arguments_for(plan, *words))


def with_program(arguments: str) -> str:
    """Put the program, as the user started it, before arguments that are already quoted."""
    program = program_name(sys.argv[0])
    program = program if program == "python -m anchor" else _shell_word(program)
    return f"{program} {arguments}"


def arguments_for(plan: RunSubcommand, *words: str) -> str:
    """Return the words and the plan's connection options, quoted for a shell.

    Options from the environment are included, because it may have applied to one command only.
    """
    flags = []
    if plan.endpoints != DEFAULT_ENDPOINTS or os.environ.get("ANCHOR_ENDPOINTS"):
        flags.append(f"--endpoints={','.join(plan.endpoints)}")
    end = words.index("--") if "--" in words else len(words)
    parts = (*words[:end], *flags), words[end:]
    before, after = (" ".join(map(_shell_word, part)) for part in parts)
    return f"{before}{credential_flags(plan)} {after}".rstrip()


def credential_flags(plan: RunSubcommand, *, without: str = "") -> str:
    """Return the flags that name the plan's credentials, each quoted and after a space."""
    files = {name: value for name, value in plan.variables if value}
    # As flags, the settings that the client has ignored would take precedence.
    if uses_token_variable(plan) or "ANCHOR_TOKEN_FILE" in files:
        files.pop("ANCHOR_TOKEN_COMMAND", None)
    if uses_token_variable(plan):
        files.pop("ANCHOR_TOKEN_FILE", None)
    options = (each for each in CLIENT_OPTIONS if each.variable in files and each.name != without)
    return "".join(f" {each.flag}={_shell_word(files[each.variable])}" for each in options)


def uses_token_variable(plan: RunSubcommand) -> bool:
    """Return whether the plan's token is in ``ANCHOR_TOKEN``, and so cannot be printed."""
    return bool(dict(plan.variables).get(TOKEN_VARIABLE, os.environ.get(TOKEN_VARIABLE)))


def _shell_word(word: str) -> str:
    """Quote a word. What a terminal cannot show is escaped in ``$'...'`` (POSIX.1-2024)."""
    if word.isprintable():
        return shlex.quote(word)
    escaped = re.sub(rb"[^ -~]|['\\]", lambda match: b"\\%03o" % match[0][0], os.fsencode(word))
    return f"$'{escaped.decode()}'"
