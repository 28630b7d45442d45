"""Finds the change that has stopped a rollout, and the steps that end a failure or a pause.

``rollout`` and the dashboard apply these rules through a client, and ``GET /rollouts`` to a node's
own state. Each supplies a ``History``, and gets the errors of its reads.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING, NamedTuple, Protocol

from anchor.conventions.rollouts import (
    BROKEN,
    CURRENT,
    GOES_FIRST,
    NEVER,
    UNHEALTHY,
    Attempt,
    Status,
    Version,
    agree,
    describe_pause,
)
from anchor.conventions.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping
    from contextlib import AbstractContextManager

MAX_WRITES = 20  # that a cause lists; each takes a search of the history

_AUTOMATIC_RETRY = (
    "The crashes may have another cause, so one host will try the change again, up to three times: "
    "after about 1, 10 and 60 minutes. If the change is good, retry once the crashes have ended."
)
_SEVERAL_CHANGES = "To find the bad write, undo all of them, and apply them one at a time."
_BROKEN_HOST = "A broken host fails with good keys too. Repair it, or stop it."
_UNHEALTHY_HOST = (
    "An unhealthy host has failed its check twice in a row. Repair its server, and the rollout "
    "continues after 5 passed checks."
)
_ABSENT_HOST = (
    "If that host was killed, check whether it ran out of memory. The pause ends after at most 10 "
    "minutes, or when a host that has only lost contact is back."
)
_CRASH = (
    "The pause ends once no server has crashed for 5 to 10 minutes, or for up to 20 if the "
    "previous keys crash too. In that case, look for another cause, such as a database that is "
    "down, and repair or stop a host that keeps crashing."
)
_FIRST_HOST = "A host that has failed with the last change goes first. Wait for it, or stop it."
_BAD_CHANGE = "If the change is the cause of the pause, undo or correct it."


class _Change(Protocol):
    @property
    def revision(self) -> int: ...


class History[Change: _Change](Protocol):
    """The history of the keys. A prefix that ends with a NUL byte stands for a single key."""

    def if_available(self) -> AbstractContextManager[None]:
        """Return a block that is left if a revision is not in the history."""

    def first_retained(self, revision: int) -> int:
        """Return this revision, or the oldest one if it is compacted."""

    def digest(self, prefix: str, revision: int) -> str:
        """Return the ``digest_of`` a prefix's keys."""

    def first_change(self, prefix: str, since: int, until: int) -> Change | None:
        """Return the first change after ``since``, up to and including ``until``."""

    def last_change(self, prefix: str, until: int) -> Change | None:
        """Return the last change that the history has, up to and including ``until``."""

    def last_revision(self, prefixes: tuple[str, ...], until: int) -> int:
        """Return the revision at which the prefixes last changed, even if that is compacted."""

    def proven(self) -> Iterable[Version]:
        """Return the versions that have worked on the rollout's hosts."""


class Cause[Change: _Change](NamedTuple):
    """The writes since the last good keys of a host that has failed. Any may be the bad one.

    That includes those that other hosts run, because another kind of host may ignore a key.
    """

    revision: int  # of the last write
    last: Change | None  # that write, unless it is compacted
    first: Change | None  # the write that ended the good keys, if those can be restored
    prefixes: list[str]  # those that have changed
    good: int  # a revision of the last good keys, or 0
    writes: tuple[Change, ...] = ()  # one for each revision in the history, oldest first
    is_truncated: bool = False  # ``writes`` has only the newest

    @property
    def first_revision(self) -> int:
        """The revision with which the change began. No keys have worked since."""
        return self.first.revision if self.first else self.revision

    @property
    def heading(self) -> str:
        """The sentence that introduces several ``writes``."""
        end = f". These are the last {len(self.writes)}:" if self.is_truncated else ":"
        return f"Any write since the failed host's last good keys may be the cause{end}"


class Command(NamedTuple):
    """A subcommand with its arguments, and a redirection for the shell."""

    words: tuple[str, ...]
    redirection: str = ""


class Step(NamedTuple):
    """A sentence of advice, which may introduce a command."""

    text: str
    command: Command | None = None


class Snapshot(NamedTuple):
    """A rollout at a revision: its ``host_states``, its failures by ID, and why it is paused."""

    revision: int
    hosts: list[Status]
    failures: Mapping[str, Attempt]
    pauses: list[str]

    @property
    def obstacle(self) -> Status | None:
        """The first host on which the rollout has failed."""
        return next((each for each in self.hosts if each.is_obstacle), None)

    def with_last_changes[Change: _Change](self, history: History[Change]) -> Iterator[Status]:
        """Give each host the revision of its keys' last change.

        The attempt of a host that has died records when it read the keys instead.
        """
        find = cache(history.last_revision)
        for host in self.hosts:
            revision = self.revision if host.state == CURRENT else host.revision
            prefixes = host.prefixes or self.failures.get(host.attempt, Attempt()).prefixes
            if revision:
                with history.if_available():
                    revision = find(tuple(prefixes), revision)
            yield replace(host, revision=revision)

    def cause_of[Change: _Change](
        self, obstacle: Status, history: History[Change]
    ) -> Cause[Change] | None:
        """Return the change on which a host has failed, or None if its keys have not changed."""
        failure = self.failures.get(obstacle.attempt) or self._render_failure(obstacle, history)
        cause = self._range_of(failure, history) if failure.changed else None
        return cause and _with_writes(cause, history)

    def _range_of[Change: _Change](
        self, failure: Attempt, history: History[Change]
    ) -> Cause[Change] | None:
        revision = failure.version or failure.revision or self.revision
        cause: Cause[Change] = Cause(revision, None, None, failure.changed, failure.good)
        with history.if_available():
            writes = (history.last_change(prefix, revision) for prefix in failure.changed)
            if last := max(filter(None, writes), key=lambda each: each.revision, default=None):
                cause = cause._replace(revision=last.revision, last=last)
            if good := _retained_good_revision(failure, history):
                firsts = {
                    prefix: write
                    for prefix in failure.changed
                    if good < failure.revision
                    and (write := history.first_change(prefix, good, failure.revision))
                }
                if not firsts:
                    return None
                first = min(firsts.values(), key=lambda each: each.revision)
                # The newest revision of the good keys is the last to be compacted.
                return cause._replace(first=first, prefixes=[*firsts], good=first.revision - 1)
        return cause

    def _render_failure[Change: _Change](self, host: Status, history: History[Change]) -> Attempt:
        """Describe keys that a host cannot render or parse, and for which it names no attempt."""
        proven = (each for each in history.proven() if each.prefixes.keys() == host.prefixes.keys())
        earlier = [each for each in proven if not agree(each.prefixes, host.prefixes)]
        if host.machine:  # What has worked for other programs proves nothing for an application.
            earlier = []
        good = max(earlier, key=lambda each: each.revision, default=Version(revision=host.revision))
        has_applied_them = host.revision and host.revision == host.version
        return Attempt(
            revision=self.revision, version=host.version,
            changed=[] if has_applied_them else [*host.prefixes],
            good=good.revision, good_prefixes=good.prefixes,
        )  # fmt: skip

    def steps[Change: _Change](
        self, name: str, obstacle: Status, cause: Cause[Change] | None
    ) -> Iterator[Step]:
        """Yield what an operator can do about the failure of the rollout ``name``."""
        host = printable(obstacle.host)
        if obstacle.attempt:
            yield Step(log_hint(host))
        if not obstacle.prefixes:  # Only a running host reports them.
            yield Step(
                f"{host} is not running. If you have replaced it, or changed the command of exec, "
                "its failure stays until you retry or change the keys."
            )
        retry_time = self.failures.get(obstacle.attempt, Attempt()).until  # only after crashes
        if 0 < retry_time < NEVER:
            yield Step(_AUTOMATIC_RETRY)
        if retry_time and cause and len(cause.writes) > 1:
            yield Step(_SEVERAL_CHANGES)
        if obstacle.state == BROKEN:
            yield Step(
                f"{host} is broken: it fails with its previous keys too. Repair it, or stop it and "
                "retry. After a retry, the other hosts go first."
            )
        elif cause is None:
            yield Step(f"The keys have not changed. Correct the template or the command of {host}.")
        if cause and cause.is_truncated:
            yield from (Step("To list all its writes:", each) for each in _log_commands(cause))
        if cause:
            yield from _revert_steps(cause)
        if obstacle.attempt:
            yield Step("To try again:", _retry_command(name))

    def waiting_steps(self, name: str) -> Iterator[Step]:
        """Yield what an operator can do if the rollout ``name`` has not failed, but is held up."""
        if any(each.state == BROKEN for each in self.hosts):
            yield Step(_BROKEN_HOST)
        unhealthy = {each.process for each in self.hosts if each.state == UNHEALTHY}
        # A record outlives its keys, so it counts only if a host gives it as its reason.
        timed = [
            each
            for each in self.failures.values()
            if each.is_pause and each.id not in unhealthy and describe_pause(each) in self.pauses
        ]
        if unhealthy:
            yield Step(_UNHEALTHY_HOST)
        if any(each.is_health_pause for each in timed):
            yield Step(_ABSENT_HOST)
        if any(not each.is_health_pause for each in timed):
            yield Step(_CRASH)
        if any(reason.endswith(GOES_FIRST) for reason in self.pauses):
            yield Step(_FIRST_HOST)
        if unhealthy or timed:
            yield Step(_BAD_CHANGE)
        if timed:
            yield Step("To continue at once:", _retry_command(name))


def _retry_command(name: str) -> Command:
    return Command(command_words("rollout", name, "--retry"))


def log_hint(host: str) -> str:
    """Say where a command's output is. No record has it, because it may quote a secret."""
    return f"For details, read the log of sync, exec or the application on {host}."


def _with_writes[Change: _Change](cause: Cause[Change], history: History[Change]) -> Cause[Change]:
    """Add the writes, back to the good keys. If there never were any, add only the last write."""
    writes: list[Change] = []
    write = cause.last
    while write and len(writes) < MAX_WRITES:
        writes.append(write)
        until, write = write.revision - 1, None
        if 0 < cause.good < until:
            with history.if_available():
                found = filter(None, (history.last_change(each, until) for each in cause.prefixes))
                later = (each for each in found if each.revision > cause.good)
                write = max(later, key=lambda each: each.revision, default=None)
    return cause._replace(writes=tuple(reversed(writes)), is_truncated=write is not None)


def _log_commands[Change: _Change](cause: Cause[Change]) -> list[Command]:
    flags: tuple[str, ...] = "--until", str(cause.revision)
    if cause.first:  # Otherwise the good revision is compacted.
        flags = "--since", str(cause.good), *flags
    if key := _single_key(cause):
        return [Command(command_words("log", key, "--exact", *flags))]
    return [Command(command_words("log", prefix, *flags)) for prefix in cause.prefixes]


def _retained_good_revision[Change: _Change](failure: Attempt, history: History[Change]) -> int:
    """Return a revision in the history that has the last good keys, or 0."""
    if not failure.good or (oldest := history.first_retained(failure.good)) == failure.good:
        return failure.good
    digests = {prefix: history.digest(prefix, oldest) for prefix in failure.changed}
    return oldest if digests.items() <= failure.good_prefixes.items() else 0


def _revert_steps[Change: _Change](cause: Cause[Change]) -> Iterator[Step]:
    if cause.first:
        yield from (Step("To take it back:", each) for each in revert_commands(cause))
    elif cause.good and not _single_key(cause):
        yield Step("The last good keys are no longer in the history. Correct the keys.")
        for command in revert_commands(cause, "--archive", "LOCATION"):
            yield Step("If there is an archive, you can instead run:", command)
    else:
        yield Step("The history has no good keys. Correct the keys, the template or the command.")


def revert_commands[Change: _Change](cause: Cause[Change], *flags: str) -> list[Command]:
    """Return the commands that restore the last good keys."""
    key, good = _single_key(cause), str(cause.good)
    if not key:
        flags = "--to", good, *flags
        return [Command(command_words("revert", prefix, *flags)) for prefix in cause.prefixes]
    # ``revert`` would also change ``KEY.bak``.
    if cause.first_revision == cause.revision:
        return [Command(("undo", str(cause.revision), f"--prefix={key}"))]
    return [
        Command(command_words("get", key, "--revision", good), "> last-good"),
        Command(command_words("put", key), "< last-good"),
    ]


def _single_key[Change: _Change](cause: Cause[Change]) -> str:
    return cause.prefixes[0][:-1] if cause.prefixes[0].endswith("\0") else ""


def command_words(subcommand: str, operand: str, *flags: str) -> tuple[str, ...]:
    """Return a command in which the operand cannot be mistaken for a flag."""
    if operand.startswith("-"):
        return subcommand, *flags, "--", operand
    return subcommand, operand, *flags
