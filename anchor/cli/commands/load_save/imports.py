"""The ``import`` subcommand, which writes the keys and values of a file or a directory.

``import`` validates the whole file first, so a file that it rejects changes nothing. Unless it has
to compare the file with the cluster (:mod:`anchor.cli.planned_writes`), it then sends blocks
of lines. After any failure, every acknowledged block was applied, and the block in flight may have
been applied in part. A block is resent only if a node responded that it stopped processing it;
otherwise a delayed copy could overwrite later writes.
"""

from __future__ import annotations

import json
import os
import shlex
import stat
import sys
from binascii import a2b_base64
from collections import deque
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.commands.secrets.encrypt_decrypt import check_recipients
from anchor.cli.commands.secrets.import_checks import (
    check_patterns,
    inspected,
    stored_value,
    warn_of_foreign_file,
)
from anchor.cli.importer.readers import (
    FORMATS,
    ImportSource,
    read_directory,
    read_source,
    read_typed,
)
from anchor.cli.options import value_types
from anchor.cli.options.options import (
    ALLOW_CIPHERTEXT_SWITCH,
    ALLOW_PLAIN_SWITCH,
    COMPARISON_IDENTITY_OPTION,
    DRY_RUN_SWITCH,
    EXIT_CODE_SWITCH,
    KEEP_NEWLINE_SWITCH,
    MESSAGE_OPTION,
    OWN,
    RECIPIENT_OPTIONS,
    YES_SWITCH,
    Option,
    switch,
)
from anchor.cli.parse.sources import Sources
from anchor.cli.parse.subcommands import CommandLine, Subcommand
from anchor.cli.planned_writes.clashes import CLASH_SWITCH
from anchor.cli.planned_writes.coordination import COORDINATION_SWITCH, ImportGuard
from anchor.cli.planned_writes.plan import PlanFileError
from anchor.cli.planned_writes.planned_import import import_changes
from anchor.cli.planned_writes.runs import UndoableRun
from anchor.cli.planned_writes.stored_names import (
    ImportConflictError,
    check_clashes,
    check_skipped_paths,
)
from anchor.cli.remote.secret_lines import plain_keys, puts, with_values
from anchor.cli.remote.secrets import check_plain_writes
from anchor.cli.terminal.errors import describe_file_error, fail, print_error, print_note
from anchor.cli.terminal.output import ERROR, OK, PRECONDITION_FAILED
from anchor.cli.terminal.progress import Progress
from anchor.cli.terminal.streams import (
    STDIO,
    file_size,
    file_type,
    open_seekable,
)
from anchor.client import Client, ClientError, PreconditionFailed, Refused
from anchor.conventions.effects import Effect
from anchor.conventions.text import counted, printable
from anchor.formats.text import ImportFormatError
from anchor.system.file_status import is_dir, is_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import BinaryIO

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.formats.text import Findings

EMPTY_VALUES_SWITCH = switch(
    "allow-empty-values", "accept an etcd export in which all values are empty"
)

IMPORT_OPTIONS = (
    Option("prefix", "PREFIX", str, OWN,
           "put this before every key, and write only the keys that differ"),
    Option("strip-prefix", "PREFIX", str, OWN,
           "import only the keys with this prefix, and replace it with that of --prefix"),
    Option("secrets", "CHOICE", value_types.OneOf("keep", "replace"), OWN,
           "with --strip-prefix, keep or replace the encrypted values that the target has "
           "(default: keep if the prefixes differ, and otherwise you must choose)"),
    Option("format", "FORMAT", value_types.OneOf(*FORMATS), OWN,
           f"one of {', '.join(FORMATS)} (default: detected)"),
    Option("documents", "NUMBERS", str, OWN,
           "which documents of YAML or properties to read, as in 1,3 or all; later ones override"),
    MESSAGE_OPTION, *RECIPIENT_OPTIONS,
    Option("encrypt", "PATTERN", value_types.patterns, OWN,
           "encrypt only the keys that match, as in '*password*'; may be repeated", "list"),
    COMPARISON_IDENTITY_OPTION,
)  # fmt: skip
IMPORT_SWITCHES = (
    switch("flatten", "join nested names with /, and store lists as JSON"),
    switch("typed", "with --flatten, keep the types and names for export --typed and sync --typed"),
    switch("prune", "also delete the keys with the prefix that the input lacks"),
    *(DRY_RUN_SWITCH, YES_SWITCH, EMPTY_VALUES_SWITCH, COORDINATION_SWITCH, ALLOW_PLAIN_SWITCH),
    *(ALLOW_CIPHERTEXT_SWITCH, CLASH_SWITCH, KEEP_NEWLINE_SWITCH, EXIT_CODE_SWITCH),
)

BLOCK_BYTES = 1 << 20
_IMPOSSIBLE_INDEX = 10**18

_ETCD_WARNING = (
    "warning: import keeps neither etcd's revisions nor its leases: a running client that watches "
    "from an etcd revision can miss changes silently, and keys that had a lease never expire; "
    "`anchor.pyz snapshot restore` keeps both"
)


def import_keys(client: Client, plan: RunSubcommand) -> int:
    """Run ``import``, and report file errors."""
    try:
        if _is_planned(plan):
            return _import_changes(client, plan)
        import_lines(client, plan)
    except BrokenPipeError:
        raise
    except OSError as error:
        return fail(plan.subcommand, describe_file_error(error), ERROR)
    except ImportFormatError as error:
        name = plan.operands[0]
        return fail("import" if name == STDIO else f"import: {name}", str(error), ERROR)
    except ImportConflictError as error:
        return fail(plan.subcommand, str(error), PRECONDITION_FAILED)
    except PlanFileError as error:
        return fail(plan.subcommand, str(error), ERROR)
    return OK


def _is_planned(plan: RunSubcommand) -> bool:
    return bool(plan.options.keys() & {"prefix", "strip-prefix"}) or plan.is_dry_run


def _import_changes(client: Client, plan: RunSubcommand) -> int:
    with _validated_source(client, plan) as (content, _):
        try:
            return import_changes(client, plan, content, partial(_print_findings, content.findings))
        except ImportFormatError as error:
            raise ImportFormatError(Effect.NONE.explain(error, "imported")) from None


def import_lines(client: Client, plan: RunSubcommand) -> None:
    """Import a file, and print the count and the ``undo``.

    Raises ClientError, OSError, ImportFormatError or ImportConflictError.
    """
    with UndoableRun(client, plan, plan.options.get("message")) as run:
        _import_lines(client, plan, run)


def _import_lines(client: Client, plan: RunSubcommand, run: UndoableRun) -> None:
    with _validated_source(client, plan) as (source, size_bytes):
        content = source
        guard = ImportGuard(client, content.findings.lock_keys)
        if "--include-coordination" not in plan.switches:
            content = replace(content, chunks=map(guard.filter, content.chunks))
        run.begin()
        with Progress("importing", content.total_bytes or size_bytes) as progress:
            applied = _send_blocks(client, plan, run, content, progress)
    summary, findings = _done(applied, content.unit), content.findings
    leased = findings.leased - (len(findings.lock_keys) if guard.skipped.count else 0)
    if leased == 1:
        summary += "; 1 of them had a lease and was imported without a TTL"
    elif leased:
        summary += f"; {leased} of them had leases and were imported without a TTL"
    print(summary, flush=True)
    if guard.skipped.count:
        print_note(guard.skipped.describe())
    _print_findings(findings)


def _print_findings(findings: Findings) -> None:
    for warning in findings.warnings:
        print_error(f"warning: {warning}")
    if findings.is_etcd:
        print_error(_ETCD_WARNING)


@contextmanager
def _validated_source(
    client: Client, plan: RunSubcommand
) -> Iterator[tuple[ImportSource, int | None]]:
    """Validate the whole input, and yield its content from the start, and its size if known."""
    name = plan.operands[0]
    if name != STDIO and is_dir(Path(name)):
        if plan.options.keys() & {"format", "documents"} or "--flatten" in plan.switches:
            raise ImportFormatError(
                "the files of a directory are stored as they are; for --format, --flatten or "
                "--documents, import each file separately"
            )
        yield _prepare(client, plan, partial(read_directory, Path(name), BLOCK_BYTES), None), None
        return
    with open_seekable(name) as file:
        start, size_bytes = file.tell(), file_size(file)
        _check_not_empty(plan, file)

        def read() -> ImportSource:
            file.seek(start)
            kind, documents = plan.options.get("format", ""), plan.options.get("documents", "")
            if "--typed" in plan.switches:
                return read_typed(file, BLOCK_BYTES, name, kind=kind, documents=documents)
            return read_source(
                file,
                BLOCK_BYTES,
                name,
                allow_empty_values="--allow-empty-values" in plan.switches,
                kind=kind,
                flatten="--flatten" in plan.switches,
                is_strict="prefix" in plan.options,
                is_consul=plan.is_consul,
                documents=documents,
                progress=_counting,
            )

        try:
            content = _prepare(client, plan, read, size_bytes)
        except ImportFormatError:  # The syntax of another tool's file often fails first.
            file.seek(start)
            warn_of_foreign_file(file.read(BLOCK_BYTES), name)
            raise
        yield content, size_bytes


def _check_not_empty(plan: RunSubcommand, file: BinaryIO) -> None:
    """A command that fails leaves an empty pipe. So does an export of no keys, which is valid."""
    head, name = file.read(BLOCK_BYTES), plan.operands[0]
    if head.strip() or len(head) == BLOCK_BYTES or not _expects_settings(plan):
        return
    if not (file_type(sys.stdin) == stat.S_IFREG if name == STDIO else is_file(Path(name))):
        reason = Effect.NONE.explain("the input is empty", "imported")
        raise ImportFormatError(
            f"{reason}; check the command that writes it. If it may have no keys, save it to a "
            "file first, or pass --format jsonl for an export"
        )


def _expects_settings(plan: RunSubcommand) -> bool:
    """Return whether the flags are those for a file of settings, rather than for an export."""
    if "format" in plan.options:
        return bool(plan.options["format"] != "jsonl")
    has_relative_names = "prefix" in plan.options and "strip-prefix" not in plan.options
    is_document = "--flatten" in plan.switches or "documents" in plan.options
    return has_relative_names or is_document or bool(plan.recipients)


def _prepare(
    client: Client, plan: RunSubcommand, read: Callable[[], ImportSource], size_bytes: int | None
) -> ImportSource:
    """Return the valid content, encrypted on request. Raises SecretError too."""

    def read_stored() -> ImportSource:
        source = read()
        if not plan.recipients:
            return source
        convert = partial(stored_value, plan, is_file=source.unit == "file")
        return replace(source, chunks=with_values(source.chunks, convert, BLOCK_BYTES))

    content = _validate(client, read, size_bytes, partial(inspected, plan))
    if "encrypt" in plan.options:
        check_patterns(plan, content.chunks)
    if plan.recipients:
        content = _validate(client, read_stored, None, lambda grown: grown.chunks)
    if _is_planned(plan):  # A plan has its own guards.
        return content
    if not content.is_export:
        checked = read()
        keys = (key for key, _ in puts(checked.chunks))
        check_clashes(client, plan, checked, keys)
        deque(keys, maxlen=0)  # completes the findings
        check_skipped_paths(client, checked.findings.skipped_paths)
        content = read_stored()
    passes = chain([content], iter(read_stored, None))  # Opening a snapshot again is slow.
    if not plan.recipients or "encrypt" in plan.options:
        check_plain_writes(client, plan, lambda: plain_keys(next(passes).chunks))
    return next(passes)


def _validate(
    client: Client,
    read: Callable[[], ImportSource],
    size_bytes: int | None,
    check: Callable[[ImportSource], Iterator[bytes]],
) -> ImportSource:
    from anchor.cli.importer.validation import validate  # noqa: PLC0415 - imports the node's parser

    try:
        content = read()
        if content.unit == "key":  # a snapshot is validated when it is opened
            return content
        with Progress("checking", size_bytes) as progress:
            large = validate(progress.counting(check(content)), content.unit)
        if large is not None and not _accepts(client, large.key, large.size_bytes):
            is_file = content.unit == "file"
            subject = os.fsdecode(large.key) if is_file else f"{content.unit} {large.number}"
            raise ImportFormatError(  # noqa: TRY301 - gets the same suffix
                f"{subject}: the value has {large.size_bytes} bytes, more than "
                "the node accepts; start the nodes with a higher --max-value-bytes"
            )
    except ImportFormatError as error:
        raise ImportFormatError(Effect.NONE.explain(error, "imported")) from None
    return read()


@contextmanager
def _counting(label: str, total_bytes: int) -> Iterator[Callable[[int], None]]:
    with Progress(label, total_bytes) as progress:
        yield progress.add


def _accepts(client: Client, key: bytes, size_bytes: int) -> bool:
    """Test the node's value limit with a write whose condition cannot hold."""
    try:
        with suppress(PreconditionFailed):
            client.put_if(key, bytes(size_bytes), _IMPOSSIBLE_INDEX)
    except Refused as error:
        return error.code != "value_too_large"  # the import itself reports other errors
    return True


def _send_blocks(
    client: Client, plan: RunSubcommand, run: UndoableRun, content: ImportSource, progress: Progress
) -> int:
    """Send all lines and return their count. On failure, report the progress and re-raise."""
    applied = in_flight = 0
    block = b""
    try:
        for block in progress.counting(content.chunks):
            in_flight = block.count(b"\n")
            with run.sending(reports_revision=False):
                client.load(block, message=run.message)
                applied, in_flight = applied + in_flight, 0
    except (ClientError, ImportFormatError, KeyboardInterrupt) as failure:
        error: BaseException = failure
        if isinstance(failure, Refused):
            error = _locate_error(failure, content.unit, applied, block)
            applied, in_flight = applied + failure.lines_done, 0
        elif isinstance(failure, ClientError) and applied:
            failure.with_effect(Effect.PARTIAL)
        _report_progress(plan.operands[0], content, applied, in_flight)
        raise error from None
    return applied


def _locate_error(error: Refused, unit: str, count_before: int, block: bytes) -> Refused:
    """Rewrite an error's block-relative line number as a file position, or a snapshot's key."""
    reason, number = error.reason, error.details.get("line")
    if isinstance(number, int):
        position = f"{unit} {count_before + number}"
        if unit == "key":
            key = a2b_base64(json.loads(block.splitlines()[number - 1])["key"])
            position = f"key {printable(key.decode('utf-8', 'surrogateescape'), 100)}"
        reason = f"{position}: {error.details['reason']}"
    if error.code == "value_too_large":
        reason += "; start the nodes with a higher --max-value-bytes"
    located = Refused(error.code, reason, error.status)
    located.effect = error.effect  # The progress report says what was done.
    return located


def _done(count: int, unit: str) -> str:
    return f"{counted(count, f'{unit} is', f'{unit}s are')} done"


def _report_progress(name: str, content: ImportSource, applied: int, in_flight: int) -> None:
    message = _done(applied, content.unit)
    if in_flight:
        message += f", and possibly some of the next {in_flight}"
    if applied or in_flight:
        advice = f"skip the first {applied}" if content.is_json_lines else None
        message += f"; to resume, {advice or 'import the whole file again'}"
    fail(f"import {name}", message, 1)


def _check_import(line: CommandLine) -> Iterator[str]:
    given = Sources(line.flags.options)
    prefix = given.get("prefix", "")
    if "--prune" in line.flags.switches and not prefix:
        yield "--prune: requires --prefix PREFIX, which must not be empty"
    elif "--prune" in line.flags.switches and prefix[-1].isalnum():
        shown = printable(prefix, 80)
        fixed = shlex.quote(f"{shown}/")
        yield f"--prune: would also delete keys such as {shown}2/x; write --prefix {fixed}"
    if "secrets" in line.flags.options and "strip-prefix" not in line.flags.options:
        yield "--secrets: requires --strip-prefix; without it, the input's secrets are written"
    if "--typed" in line.flags.switches and "--flatten" not in line.flags.switches:
        yield "--typed: requires --flatten"
    if "--exit-code" in line.flags.switches and "--dry-run" not in line.flags.switches:
        yield "--exit-code: requires --dry-run"
    if "identity" in line.flags.options and "--exit-code" not in line.flags.switches:
        yield "--identity: requires --exit-code; encrypted values are imported as they are"
    if "encrypt" in line.flags.options:
        yield from check_recipients(line)
    old = printable(given.get("strip-prefix", ""), 80)
    if old[-1:].isalnum() and prefix.endswith("/"):
        fixed = shlex.quote(f"{old}/")
        yield f"--strip-prefix: would also match {old}2/x; write --strip-prefix {fixed}"


SUBCOMMANDS = {
    "import": Subcommand(
        import_keys, (1, 1),
        "FILE is a directory, which gives one key for each file, or a file of JSON lines as export "
        "writes them, JSON, YAML, TOML, INI, Java properties, .env or CSV, or an export of Consul "
        "or etcd (see 'help reference-formats'); '-' reads standard input. The input is checked "
        "first, and nothing is written if it is invalid or incomplete. With --prefix, unchanged "
        "keys are not written, and up to 128 keys and 3 MiB are one revision, which undo rolls "
        "back. --prune asks first, and spares locks, schedules and expiring keys. It deletes "
        "encrypted values only if the input has some too, or with --allow-plain. "
        "--dry-run --exit-code tells a script whether the keys have drifted from the input.",
        examples=(
            "anchor.pyz import app.yaml --prefix app/ --flatten",
            "anchor.pyz import app.jsonl",
        ),
        page="keys",
        options=IMPORT_OPTIONS, switches=IMPORT_SWITCHES, check=_check_import,
        what_to_check="those keys", needs_recipients=lambda flags: "encrypt" in flags.options,
    ),
}  # fmt: skip
