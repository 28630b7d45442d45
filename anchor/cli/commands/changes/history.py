"""The ``log`` and ``diff`` subcommands.

With ``--json`` they write JSON lines, with the fields of ``/history`` and ``/diff``.
"""

from __future__ import annotations

import json
import os
import sys
from typing import TYPE_CHECKING

from anchor.cli.archive import open_source
from anchor.cli.commands.changes.diff_view import summarize, write_comparison, write_differences
from anchor.cli.commands.changes.history_start import note_archive, note_history_start
from anchor.cli.commands.changes.log_filter import RECORD_PREFIXES, LogFilter
from anchor.cli.commands.changes.log_view import BENCH_NAME, fold_bench, write_log
from anchor.cli.options import value_types
from anchor.cli.options.options import (
    COMPARISON_IDENTITY_OPTION,
    EXIT_CODE_SWITCH,
    OWN,
    Option,
    switch,
)
from anchor.cli.parse.subcommands import CommandLine, Subcommand, check_prefix_pair
from anchor.cli.remote.history import (
    ARCHIVE_OPTIONS,
    RESTRICTED_NOTE,
    LogQuery,
    history_errors,
    point_option,
    prefix_of,
)
from anchor.cli.terminal.errors import print_note
from anchor.cli.terminal.output import DIFFERENT, OK, write_keys
from anchor.client import Compacted
from anchor.client.iterators import History
from anchor.conventions.json_fields import bytes_field, metadata_fields
from anchor.conventions.points import format_time

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client, Difference, Entry, HistoryChange

LOG_OPTIONS = (
    point_option("since", "show the changes after this point (default: all that are retained)"),
    point_option("until", "show the changes up to this point (default: now)"),
    Option("limit", "N", value_types.integer(1, 999_999_999), OWN,
           "show only the newest N of those changes"),
    Option("author", "NAME", str, OWN, "show only the changes by this user or IP address"),
)  # fmt: skip
DIFF_OPTIONS = (
    point_option("from", "the old state (required with one prefix)"),
    point_option("to", "the new state (default: now)"),
    COMPARISON_IDENTITY_OPTION,
)
EXACT_SWITCH = switch("exact", "treat PREFIX as one whole key")


def log(client: Client, plan: RunSubcommand) -> int:
    """Print changes, oldest first."""
    since, until, limit = map(plan.options.get, ("since", "until", "limit"))
    is_exact, with_values = "--exact" in plan.switches, "--values" in plan.switches
    with_expiring = "--no-expiring" not in plan.switches
    query = LogQuery(prefix_of(plan), is_exact, since, until, limit, with_values, with_expiring)
    author, hides_records = plan.options.get("author"), _hides_records(plan)
    with open_source(client, plan) as source:
        chosen = LogFilter(source, author, hides_records=hides_records)
        if author is not None or hides_records:  # An archive parses each change again for a filter.
            query = query._replace(keeps=chosen.shows)
        try:
            changes = source.log(query)
        except Compacted:
            note_archive(client)
            raise
        lists_all = with_values or BENCH_NAME in query.prefix
        if plan.as_json:
            write_json_lines(map(change_fields, changes))
        elif not write_log(changes if lists_all else fold_bench(changes)) and sys.stdout.isatty():
            subject = "no changes" if author is None else "no changes by this author"
            print_note(f"{subject} in {'this period' if since else 'the retained history'}")
    if chosen.has_hidden_records:
        print_note("the records of rollouts and jobs are hidden; --records shows them")
    if isinstance(changes, History):  # from the cluster, not from an archive
        note_history_start(client, changes.from_revision, plan.consistency)
    return OK


def _hides_records(plan: RunSubcommand) -> bool:
    is_complete = plan.as_json or "archive" in plan.options or "--exact" in plan.switches
    is_requested = "--records" in plan.switches or prefix_of(plan).startswith(RECORD_PREFIXES)
    return not (is_complete or is_requested)


def diff(client: Client, plan: RunSubcommand) -> int:
    """Print the keys that differ between two points or prefixes. A terminal also gets a summary."""
    if len(plan.operands) == 2:
        return _diff_prefixes(client, plan)
    prefix, is_exact = prefix_of(plan), "--exact" in plan.switches
    differences = client.diff(
        b"" if is_exact else prefix,
        key=prefix if is_exact else None,
        from_=plan.options["from"],
        to=plan.options.get("to"),
        readable=not is_exact,
        consistency=plan.consistency,
    )
    if differences.restricted:
        print_note(RESTRICTED_NOTE)
    if _is_for_scripts(plan):
        return _exit_code(plan, _write_for_scripts(plan, differences))
    counts = write_differences(differences)
    if sys.stdout.isatty():
        revisions = f"from revision {differences.from_revision} to {differences.to_revision}"
        print_note(f"{revisions}, {summarize(counts)}")
    return _exit_code(plan, counts.total())


def _diff_prefixes(client: Client, plan: RunSubcommand) -> int:
    from anchor.cli.commands.load_save.environments import compare  # noqa: PLC0415 - slow to import
    from anchor.cli.planned_writes.secret_comparison import SecretComparison  # noqa: PLC0415 - the same

    first, second = map(os.fsencode, plan.operands)
    secrets = SecretComparison(plan.options.get("identity"))
    differences = compare(client, first, second, plan.consistency, secrets)
    if _is_for_scripts(plan):
        count = _write_for_scripts(plan, (each for each, is_certain in differences if is_certain))
    else:
        counts = write_comparison(differences, first, second)
        count = counts.total()
        if sys.stdout.isatty():
            print_note(summarize(counts))
    secrets.print_note()
    return _exit_code(plan, count)


def _exit_code(plan: RunSubcommand, difference_count: int) -> int:
    return DIFFERENT if difference_count and EXIT_CODE_SWITCH.flag in plan.switches else OK


def _is_for_scripts(plan: RunSubcommand) -> bool:
    return plan.as_json or "--name-only" in plan.switches


def _write_for_scripts(plan: RunSubcommand, differences: Iterable[Difference]) -> int:
    """Write the differences as ``--json`` and ``--name-only`` specify, and return their number."""
    if plan.as_json:
        fields = _name_fields if "--name-only" in plan.switches else difference_fields
        return write_json_lines(map(fields, differences))
    count = 0
    for difference in differences:
        write_keys([difference.key])
        count += 1
    return count


def _check(line: CommandLine) -> Iterator[str]:
    yield from history_errors(line)
    if "--exact" in line.flags.switches and not any(line.operands):
        yield "--exact: requires a key"


def _check_diff(line: CommandLine) -> Iterator[str]:
    yield from _check(line)
    flags = line.flags
    if flags.unknown:  # Its value may have become an operand.
        return
    if len(line.operands) < 2:
        if "from" not in flags.options:
            yield "diff: --from is required, as in --from 1h or --from 4711, or a second prefix"
        if "identity" in flags.options:
            yield "--identity: requires two prefixes; in the history, a rewritten secret differs"
    elif flags.options.keys() & {"from", "to"} or "--exact" in flags.switches:
        yield "diff: --from, --to and --exact take one prefix; two are compared as they are now"
    else:
        yield from check_prefix_pair(line)


SUBCOMMANDS = {
    "log": Subcommand(
        log, (0, 1),
        "Prints one line per change, oldest first: revision, local time, author, operation, key "
        "and message. With --json, each line is an object with revision, time, author, type and "
        "key.",
        examples=("anchor.pyz log app/ --since 1h",), page="history",
        options=(*LOG_OPTIONS, *ARCHIVE_OPTIONS),
        switches=(
            EXACT_SWITCH,
            switch("values", "also show how each value changed"),
            switch("no-expiring", "hide the keys with a TTL or lease, such as those of locks"),
            switch("records", "also show the records that rollouts and jobs write"),
        ),
        check=_check, is_read=True, has_prefix=True,
        offline_option="archive",
    ),
    "diff": Subcommand(
        diff, (0, 2),
        "Prints each key that was added, changed or removed, with a line diff of its value. With "
        "--json, each line is an object with type, key, old and new. Without --exit-code, the "
        "exit code is 0 whether or not keys differ. With two prefixes, the first counts as the old "
        "state, keys are named without their prefix, and two secrets count as different only if "
        "--identity decrypts both (see 'help environments').",
        examples=("anchor.pyz diff app/ --from 1h", "anchor.pyz diff staging/shop/ prod/shop/"),
        page="history",
        options=DIFF_OPTIONS,
        switches=(
            EXACT_SWITCH, EXIT_CODE_SWITCH,
            switch("name-only", "print only the keys, without their values"),
        ),
        check=_check_diff, is_read=True, has_prefix=True,
    ),
}  # fmt: skip


def write_json_lines(documents: Iterable[dict[str, object]]) -> int:
    """Write one object per line, and return their number.

    A terminal gets ASCII, so that nothing needs another escape.
    """
    count = 0
    encode = json.JSONEncoder(ensure_ascii=sys.stdout.isatty(), separators=(",", ":")).encode
    try:
        for document in documents:
            sys.stdout.buffer.write(encode(document).encode() + b"\n")
            count += 1
    finally:
        sys.stdout.buffer.flush()
    return count


def change_fields(change: HistoryChange) -> dict[str, object]:
    """Return the object for a change."""
    fields: dict[str, object] = {
        "revision": change.revision,
        "time": change.time and format_time(change.time),
        "author": change.author,
        "type": change.type,
        **bytes_field("key", "key_encoding", change.key),
    }
    if change.message:
        fields["message"] = change.message
    if change.run:
        fields["run"] = change.run
    if change.entry is not None:
        fields |= _entry_fields(change.entry)
    if change.previous is not None:
        fields["previous"] = _entry_fields(change.previous)
    return fields


def difference_fields(difference: Difference) -> dict[str, object]:
    """Return the object for a difference."""
    return {
        **_name_fields(difference),
        "old": difference.old and _entry_fields(difference.old),
        "new": difference.new and _entry_fields(difference.new),
    }


def _name_fields(difference: Difference) -> dict[str, object]:
    return {"type": difference.type, **bytes_field("key", "key_encoding", difference.key)}


def _entry_fields(entry: Entry) -> dict[str, object]:
    expiry = {"expires": True} if entry.expires else {}
    return {**bytes_field("value", "encoding", entry.value), **metadata_fields(entry), **expiry}
