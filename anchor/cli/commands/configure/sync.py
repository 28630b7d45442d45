"""The ``sync`` subcommand: keeps a file or a directory in step with the keys."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, cast

from anchor.agent.delivery.decryption import decrypted
from anchor.agent.delivery.exposure import exposed_files
from anchor.agent.delivery.file_target import FileReconciler, FileTarget
from anchor.agent.delivery.files import Destination, explained, render
from anchor.agent.delivery.journal import Journal
from anchor.agent.delivery.source import read_input, warn_of_empty, warn_of_floor
from anchor.agent.delivery.target import DeliveryError, NoKeysError
from anchor.agent.runner.command import exit_by_signal, require_shell
from anchor.agent.runner.supervisor import HOOK, Supervisor
from anchor.cli.commands.configure.options import (
    DEBOUNCE_OPTION,
    KEEP_CASE_SWITCH,
    RAW,
    ROLLOUT_OPTIONS,
    TYPED_SWITCH,
    OutputFormat,
    check_keep_case,
    check_operands,
    check_rollout,
    prefixes_of,
    reader_of,
    rollout_of,
    survivor_of,
)
from anchor.cli.commands.running import StderrReporter, command_of
from anchor.cli.options import value_types
from anchor.cli.options.options import IDENTITY_OPTION, OWN, Option, switch
from anchor.cli.parse.subcommands import Subcommand
from anchor.cli.terminal.errors import fail, warn_of_skipped
from anchor.cli.terminal.output import ERROR, NOT_FOUND, OK, write
from anchor.conventions.floor import parse_share
from anchor.conventions.text import joined, printable
from anchor.formats.env_file import names_with_references
from anchor.formats.syntax.checker import syntax_of
from anchor.formats.writers import DOTENV, FORMATS, VARIABLE_FORMATS, format_of, typed_hint

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.agent.delivery.files import Content
    from anchor.agent.delivery.source import Input
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.parse.subcommands import CommandLine
    from anchor.client import Client


COMMAND_SECONDS = 120.0
_STDOUT = "-"
_RAW_ADVICE = ", or use --format raw if that key holds the whole file"


def sync(client: Client, plan: RunSubcommand) -> int:
    """Write the destination once, or keep it in step until a signal arrives."""
    options = dict(plan.options)
    if not options.keys() & {"template", "format"}:
        options["format"] = _format_by_name(options["to"])
    plan = replace(plan, options=options)
    is_directory = options.get("format") == "dir"
    reporter = StderrReporter(f"sync {printable(' '.join(plan.operands), 80)}")
    supervisor = Supervisor(HOOK, reporter)
    prefixes = prefixes_of(plan.operands, options.get("format"))
    try:
        if options["to"] == _STDOUT:
            _preview(client, prefixes, plan, reporter)
            return OK
        path = value_types.path(options["to"]).absolute()
        with explained(path):
            journal = Journal(Destination(path, options.get("mode"), is_directory=is_directory))
        target = FileTarget(
            journal=journal, render=_renderer(plan, reporter), check=options.get("check", ""),
            command=command_of(plan), supervisor=supervisor, reporter=reporter,
            timeout_seconds=plan.seconds("command-timeout") or COMMAND_SECONDS,
            allows_empty=_renders_without_keys(plan), identity=options.get("identity"),
            validates="--validate" in plan.switches, syntax=_syntax(plan),
        )  # fmt: skip
        rollout = rollout_of(client, plan)
        with journal.opened():
            beside = journal.directory / journal.destination.real_path.name
            survivor = survivor_of(
                client, plan, reporter.warning, beside, has_content=journal.has_content
            )
            reconciler = FileReconciler(
                reader_of(client, plan),
                prefixes,
                target,
                reporter,
                rollout=rollout,
                survivor=survivor,
                debounce_seconds=plan.seconds("debounce"),
                min_healthy=options.get("min-healthy"),
            )
            with contextlib.closing(reconciler):
                reconciler.start(supervisor.finish, once="--once" in plan.switches)
                supervisor.wait()
    except DeliveryError as error:
        return fail(
            reporter.subject, str(error), NOT_FOUND if isinstance(error, NoKeysError) else ERROR
        )
    return exit_by_signal(supervisor.stop_signal) if supervisor.stop_signal else OK


def _preview(
    client: Client, prefixes: list[bytes], plan: RunSubcommand, reporter: StderrReporter
) -> None:
    if plan.command or "check" in plan.options:
        raise DeliveryError("--to - only prints the content; remove --check and the command")
    survivor = survivor_of(client, plan, reporter.warning)
    if not (keys := survivor.read() if survivor else None):
        keys = read_input(reader_of(client, plan), prefixes, None, plan.options.get("min-healthy"))
        warn_of_empty(keys, None, reporter.warning)
        warn_of_floor(keys, None, reporter.warning)
    if not (keys.keys or keys.may_be_empty or _renders_without_keys(plan)):
        raise NoKeysError("there are no keys; --allow-empty would print the content without any")
    renderer = _renderer(plan, reporter)
    content = renderer(decrypted(keys, plan.options.get("identity")))
    if exposed_files(content, keys, renderer, plan.options.get("mode"), lambda _: [_output_mode()]):
        raise DeliveryError(
            "standard output is a file in which every user could read a decrypted secret; "
            "name a new file with --to, which makes it private, or allow that with --mode 644"
        )
    write(cast("bytes", content))  # The format is not dir.


def _output_mode() -> int:
    """Return the mode of standard output, or 0 unless that is a regular file."""
    mode = os.fstat(sys.stdout.fileno()).st_mode
    return mode if stat.S_ISREG(mode) else 0


def _renders_without_keys(plan: RunSubcommand) -> bool:
    """Return whether the renderer gets empty input, for which ``_raw_value`` has its own error."""
    return "--allow-empty" in plan.switches or plan.options.get("format") == RAW


def _syntax(plan: RunSubcommand) -> str | None:
    """Return the format to check a file for. The formats that anchor writes need no check."""
    if plan.options.get("format") == RAW:
        return syntax_of(plan.operands[0]) or syntax_of(plan.options["to"])
    return syntax_of(plan.options["to"]) if "template" in plan.options else None


def _raw_value(keys: Input) -> bytes:
    if not keys.keys:
        raise NoKeysError("the key does not exist, so nothing is written; create it with put")
    return keys.keys[b""]


def _renderer(plan: RunSubcommand, reporter: StderrReporter) -> Callable[[Input], Content]:
    if plan.options.get("format") == RAW:
        return _raw_value
    if "template" in plan.options:
        from anchor.agent.delivery.templates.template import Template  # noqa: PLC0415 - it loads Jinja2

        allows_empty = "--allow-empty" in plan.switches
        return Template(
            plan.options["template"],
            warn_of_skipped,
            allows_empty=allows_empty,
            typed=TYPED_SWITCH.flag in plan.switches,
            warn=reporter.warning,
        ).render
    kind, typed = plan.options["format"], TYPED_SWITCH.flag in plan.switches
    may_hint = not typed
    is_dotenv = kind == DOTENV or (kind == "env" and Path(plan.options["to"]).match(".env*"))
    named: set[str] = set()

    def render_format(keys: Input) -> Content:
        nonlocal may_hint
        if kind in VARIABLE_FORMATS and keys.keys:
            keys = keys.settings
            if not (keys.keys or _renders_without_keys(plan)):
                raise NoKeysError("all keys are of locks or jobs; --allow-empty accepts that")
        if may_hint and (hint := typed_hint(kind, keys)):
            may_hint = False
            reporter.warning(hint)
        content = render(kind, keys, typed=typed, keep_case=KEEP_CASE_SWITCH.flag in plan.switches)
        if is_dotenv and (new := set(map(keys.show, names_with_references(keys))) - named):
            named.update(new)
            reporter.warning(
                f"Next.js and Vite would misread the $ in {printable(joined(sorted(new)), 1000)}, "
                "because they expand it even in quotes; for them, use exec instead of this file"
            )
        return content

    return render_format


def _format_by_name(text: str) -> str | None:
    return "dir" if os.path.isdir(value_types.path(text)) else format_of(text)  # noqa: PTH112


def _path(text: str) -> str:
    value_types.path(text)
    return text  # with any final slash


def _mode(text: str) -> int:
    if not re.fullmatch("0?[4-7][0-7]{2}", text):
        raise ValueError("must be an octal mode that lets the owner read, such as 644")
    return int(text, 8)


def _shell_command(text: str) -> str:
    if not text.strip():
        raise ValueError("must be a shell command, such as 'app --test-config {}'")
    require_shell()
    return text


def _check_usage(line: CommandLine) -> Iterator[str]:
    options = {name: option.value for name, option in line.flags.options.items()}
    kind = options.get("format")
    if "to" not in options:
        yield "--to: is required; name the file or directory to write"
    elif "template" in options:
        if "format" in options:
            yield "--template: cannot be combined with --format"
        if len({os.path.realpath(str(options[name])) for name in ("template", "to")}) == 1:
            yield "--to: would overwrite the template; name another file"
    elif isinstance(name := options["to"], str):
        kind = options.get("format", _format_by_name(name))
        if kind is None and "format" not in options:
            yield (
                f"--to: the name {printable(name, 80)} implies no format; add --format or "
                "--template, such as --format raw if one key holds the whole file"
            )
    if "rollout" in options and "--once" in line.flags.switches:
        yield "--once: cannot be combined with --rollout, whose hosts must keep running"
    yield from _check_raw(line) if kind == RAW else check_operands(line, _RAW_ADVICE)
    yield from _check_preview(line, kind) if options.get("to") == _STDOUT else ()
    yield from check_keep_case(line, kind)
    yield from check_rollout(line, kind)


def _check_raw(line: CommandLine) -> Iterator[str]:
    if len(line.operands) > 1:
        yield "--format raw: takes one key; put -- before a command"
    elif any(not key or key.endswith("/") for key in line.operands):
        yield "--format raw: takes a key, not a prefix; --format dir writes a file for each key"
    if "--allow-empty" in line.flags.switches or "min-healthy" in line.flags.options:
        yield "--format raw: cannot be combined with --allow-empty or --min-healthy"
    if TYPED_SWITCH.flag in line.flags.switches:
        yield "--typed: does not apply to --format raw, which writes the exact value"


def _check_preview(line: CommandLine, kind: object) -> Iterator[str]:
    if "--once" not in line.flags.switches:
        yield "--to -: prints a preview, which requires --once; write ./- for a file of that name"
    if "--validate" in line.flags.switches:
        yield "--validate: checks a file, and --to - writes none; name a file"
    if kind == "dir":
        yield "--format dir: cannot write to standard output; name a directory"


def _runs_long(plan: RunSubcommand) -> bool:
    return "--once" not in plan.switches or bool(plan.command) or "check" in plan.options


SUBCOMMANDS = {
    "sync": Subcommand(
        sync, (1, sys.maxsize),
        "Writes the keys of one revision, by their names after the prefix, and runs COMMAND "
        "whenever the content has changed. Later prefixes override earlier ones. Each file is "
        "replaced atomically, and keeps its mode, owner and symbolic link. A directory loses the "
        "files of deleted keys, and keeps all others. The last good content stays if the cluster "
        "is unreachable, the keys have all gone, or the template or the check fails. A failed "
        "check is retried with backoff. So is COMMAND, also after a restart of sync, which keeps "
        "that record in a hidden file beside PATH. "
        "With --once, the exit code is 3 if there are no keys, and "
        "1 if the template, --validate, the check, the write or COMMAND fails.",
        examples=(
            "anchor.pyz sync app/ --to app.yaml --once",
            "anchor.pyz sync app/ --to app.yaml -- ./reload.sh",
        ),
        page="delivery",
        options=(
            Option("to", "PATH", _path, OWN,
                   "the file or directory to write; its name gives the default format; with "
                   "--once, - prints the content"),
            Option("format", "FORMAT", OutputFormat(RAW, *FORMATS), OWN,
                   f"one of {', '.join(FORMATS)}, or raw for the exact value of one key, which "
                   "replaces PREFIX"),
            Option("template", "FILE", value_types.path, OWN,
                   "render this Jinja2 template, which gets 'keys', 'instances', 'services', "
                   "'hostname' and 'env'"),
            Option("mode", "MODE", _mode, OWN,
                   "the octal mode of a new file (default: 600); a secret goes into an existing "
                   "world-readable file only if this mode is world-readable too"),
            Option("check", "COMMAND", _shell_command, OWN,
                   "a shell command that must accept new content, whose path is {}; without {}, "
                   "it checks the installed content, and the old one is put back if it fails"),
            Option("command-timeout", "TIME", value_types.milliseconds(1, 86_400_000, 1000), OWN,
                   "stop the check or COMMAND after this time, as a failure (default: 2m)"),
            Option("min-healthy", "PERCENT", parse_share, OWN,
                   "while less than this share of a service is healthy, fill it up with the "
                   "instances that failed or were lost most recently"),
            IDENTITY_OPTION,
            DEBOUNCE_OPTION,
            *ROLLOUT_OPTIONS,
        ),
        switches=(
            TYPED_SWITCH,
            KEEP_CASE_SWITCH,
            switch("validate", "keep the last good content if a file would be empty, or is JSON, "
                   "YAML or TOML by its suffix and does not parse"),
            switch("once", "write once and exit"),
            switch("allow-empty", "write even if there are no keys"),
        ),
        check=_check_usage, has_prefix=True, is_read=True, runs_long=_runs_long,
    ),
}  # fmt: skip
