"""The commands typed after ``:``: parses and runs them, using shell quoting rules."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from anchor.client import ClientError, Refused
from anchor.conventions.effects import Effect
from anchor.conventions.text import counted, is_encrypted
from anchor.tui.canvas import Style
from anchor.tui.outcome import find_out, may_have_happened
from anchor.tui.text import at_revision
from anchor.tui.widgets import ConfirmDialog

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.client.http.log_index import LogIndex
    from anchor.tui.model.client import DashboardClient
    from anchor.tui.model.cluster import Cluster
    from anchor.tui.views.context import ViewContext
    from anchor.tui.widgets import Text

MEMBERSHIP_TIMEOUT_SECONDS = 35.0
"""Longer than a node's 30 s timeout for a membership change, so that its response arrives."""


@dataclass(frozen=True, slots=True)
class Command:
    """A command's syntax and help text. ``operands`` is their minimum and maximum number."""

    synopsis: str
    summary: str
    operands: tuple[int, int]
    writes: bool = False
    screen: str = ""  # set if the command only opens this screen

    @property
    def name(self) -> str:
        """The words of the synopsis without its placeholders."""
        return " ".join(word for word in self.synopsis.split() if word.islower())


COMMANDS = {
    command.name: command
    for command in (
        Command("get KEY", "show a value", (1, 1)),
        Command("put KEY VALUE", "store a value", (2, 2), writes=True),
        Command("del KEY", "delete a key", (1, 1), writes=True),
        Command("ls [PREFIX]", "list keys", (0, 1)),
        Command("member add ID ADDR", "add a member", (2, 2), writes=True),
        Command("member remove ID", "remove a member", (1, 1), writes=True),
        Command("transfer [ID]", "transfer leadership", (0, 1), writes=True),
        Command("snapshot FILE", "back up all data", (1, 1)),
        Command("doctor", "check the cluster", (0, 0)),
        Command("du [PREFIX]", "show what uses space", (0, 1)),
        Command("top", "show what causes load", (0, 0)),
        Command("slow", "show slow requests", (0, 0)),
        Command("bench [PREFIX]", "prepare a load test", (0, 1)),
        Command("cluster", "show the cluster", (0, 0), screen="cluster"),
        Command("node", "show the selected node", (0, 0), screen="node"),
        Command("events", "show the events", (0, 0), screen="events"),
        Command("keys", "show the keys", (0, 0), screen="keys"),
        Command("locks", "show jobs and locks", (0, 0), screen="locks"),
        Command("jobs", "the same as :locks", (0, 0), screen="locks"),
        Command("diagnose", "show the diagnostics", (0, 0), screen="diagnostics"),
        Command("services", "show services, rollouts", (0, 0), screen="services"),
        Command("rollouts", "the same as :services", (0, 0), screen="services"),
        Command("help", "show this page", (0, 0), screen="help"),
        Command("quit", "exit", (0, 0)),
    )
}
DIAGNOSTICS = ("doctor", "du", "top", "slow", "bench")


class CommandError(ValueError):
    """The typed command is invalid; the message explains why."""


def parse(text: str) -> tuple[str, list[str]]:
    """Split a line into a command name and operands; raises CommandError."""
    try:
        words = shlex.split(text)
    except ValueError as error:
        raise CommandError(f"{str(error).lower()}: quotes come in pairs") from None
    for length in (2, 1):
        name = " ".join(words[:length])
        if len(words) >= length and name in COMMANDS:
            low, high = COMMANDS[name].operands
            if not low <= len(words) - length <= high:
                raise CommandError(f"usage: {COMMANDS[name].synopsis}")
            return name, words[length:]
    raise CommandError(f"{words[0]}: no such command; try help" if words else "try help")


class CommandRunner:
    """Runs commands. ``save_backup`` writes a backup to a file and returns a status message."""

    def __init__(
        self,
        context: ViewContext,
        save_backup: Callable[[str, Sequence[str]], str],
        show_key: Callable[[bytes, bytes | None], None],
        show_diagnostic: Callable[[str, bytes | None], None],
        quit_dashboard: Callable[[], None],
    ) -> None:
        self._context = context
        self._save_backup = save_backup
        self._show_key = show_key
        self._show_diagnostic = show_diagnostic
        self._quit_dashboard = quit_dashboard

    def run(self, text: str) -> None:
        """Run a command line, or show what is wrong with it."""
        if not text.strip():
            return
        try:
            name, operands = parse(text)
        except CommandError as error:
            self._context.notify(str(error), Style.WARN)
            return
        if screen := COMMANDS[name].screen:
            self._context.show(screen)
        elif name in DIAGNOSTICS:
            self._show_diagnostic(name, _bytes(operands[0]) if operands else None)
        elif not COMMANDS[name].writes or self._context.may_write():
            getattr(self, f"_{name.replace(' ', '_')}")(*operands)

    def _get(self, key: str) -> None:
        name = _bytes(key)
        self._show_key(name[: name.rfind(b"/") + 1], name)

    def _ls(self, prefix: str = "") -> None:
        self._show_key(_bytes(prefix), None)

    def _put(self, key: str, value: str) -> None:
        self._submit(
            lambda client: put_unless_encrypted(client, _bytes(key), _bytes(value)),
            lambda index: at_revision(f"{key} is stored", index.revision),
            (_bytes(key), _bytes(value)),
        )

    def _del(self, key: str) -> None:
        def describe(revision: int | None) -> str:
            if revision is None:
                return f"{key}: no such key, so {Effect.NONE.phrase('deleted')}"
            return at_revision(f"{key} is deleted", revision)

        self._submit(lambda client: client.delete_key(_bytes(key)), describe, (_bytes(key), None))

    def _member_add(self, member_id: str, address: str) -> None:
        self._context.notify(f"Adding {member_id}, which first receives all data…")
        self._submit(
            lambda client: client.join(member_id, address, timeout=MEMBERSHIP_TIMEOUT_SECONDS),
            lambda _: f"{member_id} is a member",
        )

    def _member_remove(self, member_id: str) -> None:
        cluster = self._context.model.cluster
        if cluster.member(member_id) is None:
            self._context.notify(f"{member_id}: there is no such member", Style.WARN)
            return

        def remove() -> None:
            self._submit(
                lambda client: client.remove(member_id, timeout=MEMBERSHIP_TIMEOUT_SECONDS),
                lambda _: f"{member_id} is removed; stop it",
            )

        consequences = removal_consequences(cluster, member_id)
        statuses = [member.status for member in cluster.members if member.status]
        if any(status.get("certificate_days_left") is not None for status in statuses):
            consequences.append(("Its certificate stays valid until you rotate the CA", Style.WARN))
        self._context.confirm(
            ConfirmDialog(f"Remove {member_id}?", consequences, member_id, remove)
        )

    def _transfer(self, member_id: str = "") -> None:
        self._submit(
            lambda client: client.transfer_leadership(
                member_id, timeout=MEMBERSHIP_TIMEOUT_SECONDS
            ),
            lambda leader: f"{leader.get('leader_id')} leads in term {leader.get('term')}",
        )

    def _snapshot(self, file: str) -> None:
        self._context.notify("Saving…")
        self._submit(lambda client: self._save_backup(file, client.endpoints), str)

    def _quit(self) -> None:
        self._quit_dashboard()

    def _submit(
        self,
        job: Callable[[DashboardClient], Any],
        describe: Callable[[Any], str],
        written: tuple[bytes, bytes | None] | None = None,
    ) -> None:
        """Run a job, and show its outcome. ``written`` has the key and value of a write."""

        def on_done(result: Any) -> None:  # noqa: ANN401 - its type depends on the command
            if written and may_have_happened(result):
                find_out(self._context, *written)
            elif isinstance(result, ClientError) and result.effect is not Effect.NONE:
                phrase = result.effect.phrase().capitalize()
                self._context.notify(f"{phrase}: {result.reason}", Style.BAD)
            elif isinstance(result, Exception):
                self._context.notify(f"Failed: {result}", Style.BAD)
            else:
                self._context.notify(describe(result), Style.GOOD)

        self._context.tasks.run("command", job, on_done)


def put_unless_encrypted(client: DashboardClient, key: bytes, value: bytes) -> LogIndex:
    """Write a value, or raise CommandError if plain text would replace an encrypted one.

    The key is read first, because the Raft log keeps the value of a write whose condition fails.
    """
    try:
        entry = client.entry(key)
    except Refused as error:
        if error.code != "forbidden":
            raise
        entry = None  # The user may be allowed only to write.
    if entry and is_encrypted(entry.value) and not is_encrypted(value):
        raise CommandError("the value is encrypted; use anchor.pyz put with --recipient")
    return client.put(key, value)


def removal_consequences(cluster: Cluster, member_id: str) -> list[Text]:
    """Describe the quorum before and after removing a member."""
    member = cluster.member(member_id)
    if member is None or not member.is_voter:
        return [("It has no vote: the quorum stays as it is", Style.PLAIN)]
    voters, up, needed, fault_tolerance = cluster.count_voters(without=member_id)
    voters_now = counted(cluster.voters, "voter")
    now = f"Now:   {cluster.voters_up} of {voters_now} up, {cluster.quorum} needed"
    if voters == 0:
        return [(now, Style.PLAIN), ("It is the last voter: no cluster is left", Style.BAD)]
    after = f"After: {up} of {counted(voters, 'voter')} up, {needed} needed, "
    if up < needed:
        return [(now, Style.PLAIN), (f"{after}and no leader: nothing can be written", Style.BAD)]
    if fault_tolerance == 0:
        return [(now, Style.PLAIN), (f"{after}so one more failure stops writes", Style.WARN)]
    return [(now, Style.PLAIN), (f"{after}so that {fault_tolerance} more may fail", Style.PLAIN)]


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogateescape")
