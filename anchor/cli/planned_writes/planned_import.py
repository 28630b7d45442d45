"""``import`` with ``--prefix``, ``--dry-run`` or ``--prune``, and ``copy``: write what differs.

The input is compared with the cluster at one revision. The differences become a plan, which is
previewed, checked for conflicts and written like that of ``revert``.
"""

from __future__ import annotations

import marshal
import os
import shlex
import tempfile
from functools import cached_property, partial
from os.path import commonprefix
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.options.options import ALLOW_PLAIN_SWITCH, EXIT_CODE_SWITCH
from anchor.cli.planned_writes.conflicts import RevertChecker, UndoChecker
from anchor.cli.planned_writes.coordination import ImportGuard, SkippedKeys
from anchor.cli.planned_writes.dialog import Wording, carry_out, new_plan
from anchor.cli.planned_writes.plan import MEMORY_BYTES, State
from anchor.cli.planned_writes.secret_comparison import SecretComparison
from anchor.cli.planned_writes.stored_names import (
    ImportConflictError,
    check_clashes,
    check_skipped_paths,
)
from anchor.cli.terminal.errors import print_error, print_note
from anchor.cli.terminal.output import DIFFERENT, OK
from anchor.client.entries import Difference
from anchor.client.http.responses import bytes_of
from anchor.conventions.defaults import MAX_KEY_BYTES
from anchor.conventions.json_fields import parse_request
from anchor.conventions.text import counted, is_encrypted, printable
from anchor.formats.text import ImportFormatError
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import IO

    from anchor.cli.importer.readers import ImportSource
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.planned_writes.plan import Plan
    from anchor.client import Client, Entry

_MAX_EXPIRING_BYTES = 2 << 20  # A larger value may not fit a transaction.
_SIZE_BYTES = 4  # precedes each state in the spool


class Wanted(NamedTuple):
    """The state that the input gives a key. ``expiry`` has a line's ``ttl`` or ``session``."""

    value: bytes | None
    expiry: dict[str, str]


class Renaming(NamedTuple):
    """Replaces ``old`` with ``new`` at the start of the input's keys."""

    old: bytes
    new: bytes

    def apply(self, names: Iterable[bytes]) -> list[bytes]:
        """Return the keys for those names that start with ``old``."""
        return [self.new + each[len(self.old) :] for each in names if each.startswith(self.old)]


class Input:
    """The last state that was added for each key. Add all keys before reading any.

    Only the keys are in memory; the states are in ``spool``.
    """

    def __init__(self, renaming: Renaming, spool: IO[bytes]) -> None:
        self._renaming = renaming
        self._spool = spool
        self._offsets: dict[bytes, int] = {}
        self.prefix = renaming.new
        self.ignored = 0
        """The number of names that are not below the old prefix."""
        self.lock_keys: set[bytes] = set()

    def add(self, name: bytes, state: Wanted) -> None:
        """Set the state of the key for this name. Raises ImportFormatError or OSError."""
        keys = self._renaming.apply([name])
        if not any(keys):  # An empty name, such as Consul's folder, is no key.
            self.ignored += 1
            return
        if len(key := keys[0]) > MAX_KEY_BYTES:
            shown = printable(show_key(key), 60)
            raise ImportFormatError(f"the key {shown} exceeds {MAX_KEY_BYTES} bytes")
        record = marshal.dumps(tuple(state))
        self._offsets[key] = self._spool.tell()
        self._spool.write(len(record).to_bytes(_SIZE_BYTES) + record)

    def add_file(self, content: ImportSource) -> None:
        """Add the lines of a validated file, and its findings. Raises as ``add`` does."""
        for line in (each for chunk in content.chunks for each in chunk.split(b"\n")):
            if fields := parse_request(line):
                name = fields.get("key", fields.get("delete"))
                self.add(bytes_of(name, fields.get("key_encoding", "utf-8")), _state_in(fields))
        self.lock_keys = set(self._renaming.apply(content.findings.lock_keys))

    def __getitem__(self, key: bytes) -> Wanted:
        self._spool.seek(self._offsets[key])
        record = self._spool.read(int.from_bytes(self._spool.read(_SIZE_BYTES)))
        state = Wanted(*marshal.loads(record))  # noqa: S302 - written by ``add``
        if state.expiry and len(state.value or b"") > _MAX_EXPIRING_BYTES:
            raise ImportFormatError(f"{show_key(key)} is too large to expire; use put --ttl")
        return state

    @cached_property
    def keys(self) -> list[bytes]:
        """All keys, in order."""
        return sorted(self._offsets)

    @cached_property
    def has_secrets(self) -> bool:
        """Whether a value is encrypted."""
        return any(is_encrypted(self[key].value or b"") for key in self.keys)

    def beside(
        self, entries: Iterable[Entry]
    ) -> Iterator[tuple[bytes, Wanted | None, Entry | None]]:
        """Yield the keys of the input and of a listing in order, each with both of its states."""
        remaining = self.keys[::-1]
        for entry in entries:
            while remaining and remaining[-1] < entry.key:
                yield (key := remaining.pop()), self[key], None
            is_wanted = remaining[-1:] == [entry.key]
            yield entry.key, self[remaining.pop()] if is_wanted else None, entry
        for key in reversed(remaining):
            yield key, self[key], None


def _state_in(fields: dict[str, str]) -> Wanted:
    if "delete" in fields:
        return Wanted(None, {})
    value = bytes_of(fields["value"], fields.get("encoding", "utf-8"))
    return Wanted(value, {name: fields[name] for name in ("ttl", "session") if name in fields})


def import_changes(
    client: Client, request: RunSubcommand, content: ImportSource, on_read: Callable[[], None]
) -> int:
    """Return the exit code.

    Raises ClientError, OSError, ImportFormatError, ImportConflictError or PlanFileError.
    ``on_read`` is called once the findings of the content are complete, before any question.
    """
    prefix, prunes = os.fsencode(request.options.get("prefix", "")), "--prune" in request.switches
    renaming = Renaming(os.fsencode(request.options.get("strip-prefix", "")), prefix)
    with tempfile.SpooledTemporaryFile(MEMORY_BYTES) as spool:
        wanted = Input(renaming, spool)
        wanted.add_file(content)
        on_read()
        _check_selection(wanted, renaming.old, prunes=prunes)
        check_skipped_paths(client, renaming.apply(content.findings.skipped_paths))
        if wanted.keys and prefix and "strip-prefix" not in request.options:
            _check_prefix(wanted.keys, prefix, is_export=content.is_export, prunes=prunes)
        if prefix and "--typed" in request.switches and not prunes:
            _warn_of_other_keys(wanted, client.items(prefix))
        name = printable(request.operands[0], 100)
        title = f"Import {'standard input' if name == '-' else name}"
        title += f" into {printable(show_key(prefix), 100)}" if prefix else ""
        review = partial(_review, client, request, content)
        return write_input(client, request, wanted, title, needs_confirmation=prunes, review=review)


def _review(client: Client, request: RunSubcommand, content: ImportSource, plan: Plan) -> list[str]:
    deleted = {step.key for step in plan.steps(State.PENDING) if step.value is None}
    created = (step.key for step in plan.steps(State.PENDING) if step.action == "create")
    check_clashes(client, request, content, created, deleted)
    return []


def write_input(  # noqa: PLR0913 - the parts of a command
    client: Client,
    request: RunSubcommand,
    wanted: Input,
    title: str,
    *,
    needs_confirmation: bool,
    review: Callable[[Plan], Iterable[str]],
) -> int:
    """Write the keys that differ, and return the exit code. Raises as ``import_changes`` does.

    Before anything is written, ``review`` may reject the plan, or return lines for its heading.
    """
    prefix, prunes = wanted.prefix, "--prune" in request.switches
    reports_drift = EXIT_CODE_SWITCH.flag in request.switches
    secrets = SecretComparison(request.options.get("identity"))
    with new_plan(request) as plan:
        scope = prefix if prunes else commonprefix(wanted.keys) or prefix  # noqa: RUF071 - not paths
        entries = client.items(scope)
        guard = ImportGuard(client, wanted.lock_keys)
        unchanged = made_permanent = not_drifted = 0
        kept_secrets = SkippedKeys()
        for key, state, entry in wanted.beside(entries):
            if state is None:
                if entry is None or not prunes:
                    continue
                if _is_spared_secret(entry, wanted, request):
                    kept_secrets.add(key)
                else:
                    plan.take_back(Difference(key, None, entry))
            elif _is_current(state, entry):
                unchanged += 1
            elif _keeps_secrets(request) and _replaces_secret(state, entry):
                if secrets.is_same(key, entry, state.value):
                    unchanged += 1
                else:
                    kept_secrets.add(key)
            elif not plan.includes_records and guard.protects(key, state.value):
                plan.skipped_records.add(key)
            else:
                if reports_drift and not state.expiry:
                    not_drifted += not secrets.differs(key, entry, state.value)
                plan.add(key, state.value, entry, state.expiry)
                made_permanent += bool(entry and entry.expires and not state.expiry)
        _check_secrets_are_chosen(request, kept_secrets)
        _warn_of_effects(request, made_permanent, kept_secrets)
        wording = _wording(request, title, review(plan), unchanged)
        checker = (
            RevertChecker(client, plan, entries.revision, prefix)
            if prunes
            else UndoChecker(client, plan, entries.revision, wording.message)
        )
        code = carry_out(
            client, request, plan, checker, wording, needs_confirmation=needs_confirmation
        )
        secrets.print_note()
        return DIFFERENT if reports_drift and code == OK and len(plan) > not_drifted else code


def _keeps_secrets(request: RunSubcommand) -> bool:
    """By default, ``--strip-prefix`` suggests another environment, which has other secrets."""
    if choice := request.options.get("secrets"):
        return bool(choice == "keep")
    return bool(request.options.get("strip-prefix"))


def _check_secrets_are_chosen(request: RunSubcommand, kept: SkippedKeys) -> None:
    """An export of the same prefix may be this cluster's backup, or come from another cluster."""
    old, new = request.options.get("strip-prefix"), request.options.get("prefix")
    if kept.count and old and old == new and "secrets" not in request.options:
        raise ImportConflictError(
            f"the input would change {counted(kept.count, 'encrypted value')} ({kept.names})",
            "pass --secrets replace to restore this cluster's own export, or --secrets keep if "
            "the input is from another environment",
        )


def _replaces_secret(state: Wanted, entry: Entry | None) -> bool:
    """Plain text does not count, because ``carry_out`` has a guard for that."""
    return entry is not None and is_encrypted(entry.value) and is_encrypted(state.value or b"")


def _is_spared_secret(entry: Entry, wanted: Input, request: RunSubcommand) -> bool:
    """An input without secrets does not own those of the prefix, which ``put`` may have stored."""
    if not is_encrypted(entry.value) or entry.expires:  # The plan skips expiring keys.
        return False
    if "secrets" in request.options:
        return _keeps_secrets(request)
    if ALLOW_PLAIN_SWITCH.flag in request.switches:
        return False
    return _keeps_secrets(request) or not wanted.has_secrets


def _warn_of_effects(
    request: RunSubcommand, made_permanent: int, kept_secrets: SkippedKeys
) -> None:
    if made_permanent:
        keys = counted(made_permanent, "key")
        print_error(
            f"warning: the input replaces {keys} with a TTL or lease; undo cannot restore that"
        )
    if not kept_secrets.count:
        return
    kept = f"{counted(kept_secrets.count, 'encrypted value')} ({kept_secrets.names})"
    if _keeps_secrets(request):
        print_note(f"keeping {kept} of the target; --secrets replace would change them too")
    else:
        print_error(
            f"warning: --prune keeps {kept}, because the input has none; to delete such keys, use "
            "del, or pass --allow-plain"
        )


def _is_current(state: Wanted, entry: Entry | None) -> bool:
    """A key with a TTL is always written, which restarts the TTL."""
    if entry is None:
        return state.value is None
    return entry.value == state.value and not (entry.expires or state.expiry)


def _warn_of_other_keys(wanted: Input, entries: Iterable[Entry]) -> None:
    """Warn if the prefix will hold more than the document, which then does not return as it is."""
    others = (key for key, state, _ in wanted.beside(entries) if state is None)
    if key := next(others, None):
        print_error(
            f"warning: the prefix has keys that the file lacks, such as "
            f"{printable(show_key(key), 100)}; export and sync include them, unless you delete "
            "them with --prune"
        )


def _check_selection(wanted: Input, old: bytes, *, prunes: bool) -> None:
    if wanted.ignored:
        shown = printable(show_key(old), 100)
        if not wanted.keys:
            raise ImportFormatError(f"the input has no key below {shown}; correct --strip-prefix")
        print_note(f"skipped {counted(wanted.ignored, 'key')} of the input not below {shown}")
    if prunes and not wanted.keys:
        raise ImportFormatError(
            "the input has no keys, so --prune would delete all; use del --prefix if you mean that"
        )


def _check_prefix(keys: list[bytes], prefix: bytes, *, is_export: bool, prunes: bool) -> None:
    """Ask if the prefix would be doubled, with or without the leading slash of etcd's keys.

    An export may hold other prefixes too, so one key is enough. The names of a document are
    relative, so it takes all of them, and is refused only if keys could be deleted.
    """
    bare = prefix.removeprefix(b"/")
    for old in filter(None, (prefix, bare, b"/" + bare)):
        doubled = [key for key in keys if key.startswith(old, len(prefix))]
        if len(doubled) == len(keys) or (doubled and is_export and not old[-1:].isalnum()):
            cause = (
                "the input's keys have the prefix already, and become like "
                f"{printable(show_key(doubled[0]), 100)}; pass --strip-prefix "
                f"{shlex.quote(printable(os.fsdecode(old), 100))} to have it once, or "
                "--strip-prefix '' to have it twice"
            )
            if is_export or prunes:
                raise ImportFormatError(cause)
            print_error(f"warning: {cause}")
            return
    if prefix[-1:].isalnum() and keys[0][len(prefix) : len(prefix) + 1].isalnum():
        example = printable(show_key(keys[0]), 100)
        print_error(f"warning: the prefix does not end with /, so the keys become like {example}")


def _wording(request: RunSubcommand, title: str, remarks: Iterable[str], unchanged: int) -> Wording:
    lines = [title, *remarks]
    if unchanged:
        lines.append(f"{counted(unchanged, 'key is', 'keys are')} unchanged.")
    return Wording(
        f"{request.subcommand} {request.operands[0]}",
        "\n".join(lines),
        request.options.get("message") or title,
        conflict=f"keys were changed during the {request.subcommand}",
        conflict_advice="run it again",
        resume_advice="run the same command again to finish",
    )
