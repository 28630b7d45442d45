"""Compares two prefixes, and implements ``copy``, which promotes settings from one to the other.

A key's *name* is what follows its prefix. If one prefix contains the other, as ``shop/`` contains
``shop/eu/``, the keys of the inner one do not count as names of the outer one. ``copy`` is an
import whose input comes from the cluster (:mod:`anchor.cli.planned_writes.planned_import`).
"""

from __future__ import annotations

import os
import shlex
import sys
import tempfile
from dataclasses import replace
from functools import cache, partial
from itertools import accumulate
from os.path import commonprefix
from typing import TYPE_CHECKING, NamedTuple

from anchor.cli.options.options import (
    ALLOW_PLAIN_SWITCH,
    DRY_RUN_SWITCH,
    MESSAGE_OPTION,
    YES_SWITCH,
    switch,
)
from anchor.cli.parse.subcommands import CommandLine, Subcommand, check_prefix_pair
from anchor.cli.planned_writes.clashes import CLASH_SWITCH, describe, new_clashes
from anchor.cli.planned_writes.coordination import COORDINATION_SWITCH, SkippedKeys, is_record
from anchor.cli.planned_writes.plan import MEMORY_BYTES, PlanFileError, State, differences
from anchor.cli.planned_writes.planned_import import Input, Renaming, Wanted, write_input
from anchor.cli.terminal.errors import describe_file_error, fail, print_error, print_note
from anchor.cli.terminal.output import ERROR, NOT_FOUND, PRECONDITION_FAILED, USAGE
from anchor.client.entries import page_of
from anchor.client.partial_listing import readable_pages
from anchor.conventions.effects import Effect
from anchor.conventions.text import counted, is_encrypted, joined, printable
from anchor.formats.text import ImportFormatError
from anchor.reports.lines import show_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from anchor.cli.parse.actions import RunSubcommand
    from anchor.cli.planned_writes.plan import Plan
    from anchor.cli.planned_writes.secret_comparison import SecretComparison
    from anchor.client import Client, Difference, Entry

_ALL_SWITCH = switch("all", "with --yes and without names, also overwrite existing keys")
_DELETE_SWITCH = switch("allow-delete", "with --yes, delete the named keys that only TARGET has")


class _RejectedError(Exception):
    """The copy must not start. ``code`` is the exit code."""

    def __init__(self, cause: str, advice: str, code: int) -> None:
        super().__init__(f"{Effect.NONE.explain(cause, 'copied')}; {advice}")
        self.code = code


class _Names(NamedTuple):
    """The names of the keys that do not expire."""

    source: set[bytes]
    target: set[bytes]


def _is_own(key: bytes, prefix: bytes, other: bytes) -> bool:
    return not (other.startswith(prefix) and key.startswith(other))


def _own_entries(entries: Iterable[Entry], prefix: bytes, other: bytes) -> Iterator[Entry]:
    return (each for each in entries if _is_own(each.key, prefix, other))


def _permanent_names(client: Client, prefix: bytes, other: bytes) -> set[bytes]:
    """Return the names that do not expire, as far as the user may read them."""
    pages = readable_pages(client, "/kv", prefix, "linearizable", lambda: None)
    return {
        each.key.removeprefix(prefix)
        for response, _ in pages
        for each in page_of(response).entries
        if _is_own(each.key, prefix, other) and each.seconds_left is None and not each.session
    }


def compare(
    client: Client, first: bytes, second: bytes, consistency: str, secrets: SecretComparison
) -> Iterator[tuple[Difference, bool]]:
    """Yield the names whose settings differ at one revision. Raises ClientError or SecretError.

    Each comes with True, or with False if it has two secrets that cannot be compared.
    Keys that expire and the records of coordination are no settings. They appear only if the other
    prefix has a setting of that name.
    """
    olds = client.items(first, consistency=consistency)
    news = client.items(second, revision=olds.revision, consistency=consistency)
    for each in differences(_named(olds, first, second), _named(news, second, first)):
        old = each.old and replace(each.old, key=first + each.key)
        new = each.new and replace(each.new, key=second + each.key)
        if not (_is_setting(old) or _is_setting(new)):
            continue
        differs = new is None or new.expires or secrets.differs(each.key, old, new.value)
        if differs is not False:
            yield replace(each, old=old, new=new), differs is True


def _named(entries: Iterable[Entry], prefix: bytes, other: bytes) -> Iterator[Entry]:
    entry = None
    for entry in _own_entries(entries, prefix, other):
        yield replace(entry, key=entry.key.removeprefix(prefix))
    if entry is None:
        print_error(f"warning: no key starts with {show_key(prefix)}")


def _is_setting(entry: Entry | None) -> bool:
    return entry is not None and not entry.expires and not is_record(entry.key, entry)


class _Selection:
    """Chooses the entries to copy, and records what it has left out."""

    def __init__(self, source: bytes, names: Iterable[str]) -> None:
        self._source = source
        self._names = set(map(os.fsencode, names))
        self._directories = {each for each in self._names if each.endswith(b"/")}
        if not self._names:
            self._directories = {b""}
        self.unmatched = self._names | self._directories
        self.prefix = source + (commonprefix(list(self.unmatched)) or b"")  # noqa: RUF071 - not paths
        self._expiring = SkippedKeys()
        self._skipped_secrets = SkippedKeys()
        self._copied_secrets = SkippedKeys()

    def offer(self, entry: Entry) -> bool:
        """Remove the names that an entry matches from ``unmatched``. Return whether to copy it."""
        name = entry.key.removeprefix(self._source)
        directories = accumulate((part + b"/" for part in name.split(b"/")[:-1]), initial=b"")
        matches = self._directories.intersection(directories)
        matches |= {name} & self._names
        if not matches:
            return False
        self.unmatched -= matches
        if entry.expires:
            self._expiring.add(name)
            return False
        if not is_encrypted(entry.value):
            return True
        is_named = name in self._names
        (self._copied_secrets if is_named else self._skipped_secrets).add(name)
        return is_named

    def deletions(self, list_names: Callable[[], _Names]) -> set[bytes]:
        """Return the unmatched names that only the target has, once all entries were offered."""
        if not (candidates := self.unmatched - self._directories - {b""}):
            return set()
        names = list_names()
        # An empty source is probably mistyped, and would turn each name into a deletion.
        return candidates & (names.target - names.source) if names.source else set()

    def print_notes(self) -> None:
        """Report the keys that were left out, and the secrets that were not."""
        if (keys := self._expiring).count:
            print_note(f"skipped {counted(keys.count, 'key')} with a TTL or lease ({keys.names})")
        if (keys := self._skipped_secrets).count:
            print_note(
                f"skipped {counted(keys.count, 'encrypted value')} ({keys.names}); a secret is "
                "copied only if you give its own name"
            )
        if (keys := self._copied_secrets).count:
            print_error(
                f"warning: a secret keeps the recipients of its source ({keys.names}); if the "
                "target has other recipients, its hosts cannot decrypt it until you run reencrypt"
            )


def copy(client: Client, request: RunSubcommand) -> int:
    """Run ``copy``, and report file errors."""
    try:
        return _copy(client, request)
    except BrokenPipeError:
        raise
    except OSError as error:
        return fail("copy", describe_file_error(error), ERROR)
    except (ImportFormatError, PlanFileError) as error:
        return fail("copy", str(error), ERROR)
    except _RejectedError as error:
        return fail("copy", str(error), error.code)


def _copy(client: Client, request: RunSubcommand) -> int:
    source, target = map(os.fsencode, request.operands[:2])
    selection = _Selection(source, request.operands[2:])
    entries = _own_entries(client.items(selection.prefix), source, target)

    @cache  # A copy that only updates keys need not list the prefixes.
    def list_names() -> _Names:
        return _Names(
            _permanent_names(client, source, target), _permanent_names(client, target, source)
        )

    with tempfile.SpooledTemporaryFile(MEMORY_BYTES) as spool:
        wanted = Input(Renaming(source, target), spool)
        for entry in entries:
            if selection.offer(entry):
                wanted.add(entry.key, Wanted(entry.value, {}))
        deletions = selection.deletions(list_names)
        for name in deletions:
            wanted.add(source + name, Wanted(None, {}))
        if unknown := selection.unmatched - deletions:
            return fail("copy", _describe_unmatched(source, unknown), NOT_FOUND)
        selection.print_notes()
        title = f"Copy {_show(source)} to {_show(target)}"
        review = partial(_review, request, list_names)
        return write_input(client, request, wanted, title, needs_confirmation=True, review=review)


def _review(request: RunSubcommand, list_names: Callable[[], _Names], plan: Plan) -> list[str]:
    """Return a line for each deletion. Raises _RejectedError if the plan is probably a mistake."""
    source, target = map(os.fsencode, request.operands[:2])
    created: set[bytes] = set()
    deleted: set[bytes] = set()
    for step in plan.steps(State.PENDING):
        if step.action == "update":
            _check_overwrite(request, step.key)
        else:
            (deleted if step.value is None else created).add(step.key.removeprefix(target))
    if deleted and YES_SWITCH.flag in request.switches:
        _check_deletion(request, source + min(deleted), target + min(deleted))
    if created and CLASH_SWITCH.flag not in request.switches:
        names = list_names()
        after = (names.target | created) - deleted
        _check_clashes(target, names.source | created, names.target, after)
    return [
        f"This DELETES {show_key(target + name)}, because {_show(source)} has no such name."
        for name in sorted(deleted)
    ]


def _check_overwrite(request: RunSubcommand, key: bytes) -> None:
    """Raise _RejectedError if a script gives no names, because its list may just be empty."""
    is_unattended = YES_SWITCH.flag in request.switches and not request.is_dry_run
    if is_unattended and not request.operands[2:] and _ALL_SWITCH.flag not in request.switches:
        cause = f"no names were given, and {_show(key)} would be overwritten"
        raise _RejectedError(cause, "name the keys to copy, or pass --all", USAGE)


def _check_deletion(request: RunSubcommand, missing: bytes, key: bytes) -> None:
    """A script may take its names from ``diff``, which also lists those of the target alone."""
    if _DELETE_SWITCH.flag not in request.switches:
        advice = f"to delete {_show(key)}, pass {_DELETE_SWITCH.flag}"
        raise _RejectedError(f"no key matches {_show(missing)}", advice, NOT_FOUND)


def _check_clashes(
    target: bytes, source: set[bytes], before: set[bytes], after: set[bytes]
) -> None:
    clashes = list(new_clashes(source, before, after))
    if not clashes:
        return
    obsolete = sorted({name for each in clashes for name in each.obsolete})
    advice = (
        f"to keep both, pass {CLASH_SWITCH.flag}; to delete the old keys, name the keys to copy "
        "and also: "
    )
    raise _RejectedError(
        describe(clashes, target), advice + shlex.join(map(show_key, obsolete)), PRECONDITION_FAILED
    )


def _show(key: bytes) -> str:
    return printable(show_key(key), 100)


def _describe_unmatched(source: bytes, names: set[bytes]) -> str:
    shown = [_show(source + each) for each in sorted(names)]
    reason = Effect.NONE.explain(f"no key matches {joined(shown)}", "copied")
    if all((source + each).endswith(b"/") for each in names):
        return reason
    return f"{reason}; a name follows the first prefix, and a subdirectory ends with /"


def _check_copy(line: CommandLine) -> Iterator[str]:
    yield from check_prefix_pair(line)
    if _ALL_SWITCH.flag in line.flags.switches and line.operands[2:]:
        yield "--all: cannot be combined with names; specify one of them"


SUBCOMMANDS = {
    "copy": Subcommand(
        copy, (2, sys.maxsize),
        "SOURCE and TARGET are prefixes. Each NAME is a key below SOURCE, or a subdirectory if it "
        "ends with /. Without names, all keys are copied, but --yes then overwrites none without "
        "--all. It shows the plan, asks for confirmation, and then writes "
        "the keys that differ. The NAME of a key that only TARGET has deletes that key, which "
        "with --yes needs --allow-delete. If a name would newly be both a value and a directory, "
        "or differ from another only in case, nothing is written and the exit code is 4. "
        "Up to 128 keys and 3 MiB are one "
        "revision, which undo rolls back. It skips keys that expire, and copies an encrypted "
        "value only if that is given by its own name.",
        examples=("anchor.pyz copy staging/shop/ prod/shop/ pool features/ -m 'Release 12'",),
        page="environments",
        options=(MESSAGE_OPTION,),
        switches=(
            DRY_RUN_SWITCH, YES_SWITCH, _ALL_SWITCH, _DELETE_SWITCH, CLASH_SWITCH,
            COORDINATION_SWITCH, ALLOW_PLAIN_SWITCH,
        ),
        check=_check_copy, has_prefix=True, what_to_check="those keys",
    ),
}  # fmt: skip
