"""``undo`` against a real node."""

import os
import pty
import re
import shlex
import subprocess

import pytest

from anchor.cli.commands.changes.undo import parse_revisions
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import UsageErrors
from anchor.client import Key
from tests.cli.planned_writes.keys import agreeing_after, at_batch, newest, state
from tests.support.cli.processes import COMMAND, environment, run

pytestmark = pytest.mark.system

BEFORE = {b"changed": b"on", b"deleted": b"", b"\xff\n": b"\0\xfe"}


@pytest.fixture
def mistake(client, app):
    """The revision of a transaction that creates, changes and deletes keys."""
    client.txn(then=[Key(app.encode() + key).put(value) for key, value in BEFORE.items()])
    operations = [Key(app + "changed").put("off"), Key(app + "created").put("new")]
    operations += [Key(app + "deleted").delete(), Key(app.encode() + b"\xff\n").delete()]
    return client.txn(then=operations, message="Tidy\x1b up").revision


@pytest.mark.parametrize(
    ("text", "revisions"),
    [
        ("7", (7, 7)),
        ("7-9", (7, 9)),
        ("7..9", (7, 9)),
        ("7-now", (7, None)),
        ("at revision 7", (7, 7)),
        ("revisions 7-9.", (7, 9)),
        ("3 keys are deleted from revision 7 to revision 9", (7, 9)),
    ],
)
def test_revisions_are_accepted_as_they_are_printed(text, revisions):
    for words in ([text], text.split()):
        operands = parse_command_line(["undo", *words], {}, "anchor").operands
        assert parse_revisions(operands) == revisions


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("undo", "usage: undo"),
        ("undo 0", "positive"),
        ("undo 9-7", "as in 7-9"),
        ("undo 7 9", "a range such as"),
        ("undo 10m", "revert PREFIX --to"),
        ("undo 2026-03-01", "revert PREFIX --to"),
        ("revert app/", "--to"),
        ("revert '' --to 5", "--all"),
        ("revert app/ --all --to 5", "either"),
        ("revert app/ --to 03/01/2026", "ambiguous"),
    ],
)
def test_usage_error_says_what_to_write(words, advice):
    plan = parse_command_line(shlex.split(words), {}, "anchor")
    assert isinstance(plan, UsageErrors)
    (line,) = plan.lines
    assert advice in line


def test_inverse_is_one_new_revision_that_can_be_undone_too(anchor, client, app, mistake):
    after = state(client, app)
    preview = anchor("undo", mistake, "--dry-run", answer=lambda: b"")
    values = [line.split("  ")[-1] for line in preview.out.splitlines()[1:6]]
    assert values[:4] == ["'off' -> 'on'", "'new'", "''", "(2 B)"]
    assert values[4].startswith("+(binary, 2 bytes: ")
    result = anchor("undo", mistake, "--yes")
    heading, *lines = result.out.splitlines()
    assert heading.startswith(f"Undo revision {mistake} (20")
    assert heading.endswith(", by 127.0.0.1: Tidy\\x1b up)")
    assert lines == [
        f"  update  {app}changed",
        f"  delete  {app}created",
        f"  create  {app}deleted",
        f"  create  {app}\\xff\\n",
        "4 keys in one transaction: 2 to create, 1 to update, 1 to delete.",
        f"Changed 4 keys at revision {mistake + 1}.",
    ]
    assert (result.code, state(client, app)) == (0, BEFORE)
    assert re.fullmatch(
        rf"to take it back, run: .* undo {mistake + 1} --endpoints=\S+\n", result.err
    )
    assert "4 keys are already in the earlier state" in anchor("undo", mistake, "--yes").out
    assert anchor("undo", mistake + 1, "--yes", "-m", "Redo").code == 0
    assert state(client, app) == after
    messages = {change.revision: change.message for change in client.log(app, since=mistake)}
    assert messages == {mistake + 1: f"Undo revision {mistake}", mistake + 2: "Redo"}


def test_nothing_is_written_without_confirmation(anchor, client, mistake):
    refused = anchor("undo", mistake)
    assert (refused.code, "pass --yes" in refused.err) == (2, True)
    for typed in (b"n\n", b"\n", b"", b"yes please\n"):
        assert anchor("undo", mistake, answer=lambda typed=typed: typed).code == 1
    dry_run = anchor("undo", mistake, "--dry-run", "--yes")
    assert (dry_run.code, dry_run.out) == (0, refused.out)
    assert newest(client) == mistake


def test_terminal_shows_the_preview_before_the_question(endpoint, client, app, mistake):
    terminal, child = pty.openpty()
    command = [*COMMAND, "undo", str(mistake), "--endpoints", endpoint]
    with (
        subprocess.Popen(
            command, stdin=child, stdout=child, stderr=child, env=environment()
        ) as undo,
        os.fdopen(terminal, "r+b", buffering=0) as screen,
    ):
        os.close(child)
        shown = b""
        while not shown.endswith(b"Change 4 keys? [y/N] "):
            shown += screen.read(4096)
        screen.write(b"y\n")
        assert undo.wait(60) == 0
    assert b"'off' -> 'on'" in shown
    assert state(client, app) == BEFORE


def create_and_delete(client, app):
    client.put(app + "deleted", "later")
    client.delete(app + "deleted")


LATER_CHANGES = {
    "written": ("changed", lambda client, app: client.put(app + "changed", "later")),
    "rewritten": ("created", lambda client, app: client.put(app + "created", "new")),
    "deleted": ("changed", lambda client, app: client.delete(app + "changed")),
    "created": ("deleted", lambda client, app: client.put(app + "deleted", "later")),
    "expiring": ("deleted", lambda client, app: client.put(app + "deleted", "", ttl=3600)),
    "created and deleted": ("deleted", create_and_delete),
}


@pytest.mark.parametrize("moment", ["preview", "answer", "write"])
@pytest.mark.parametrize("name", LATER_CHANGES)
def test_later_change_is_named_and_never_overwritten(anchor, client, app, mistake, name, moment):
    key, change = LATER_CHANGES[name]
    revisions = []

    def interfere():
        change(client, app)
        revisions.append(newest(client))

    if moment == "preview":
        interfere()
        assert anchor("undo", mistake, "--dry-run").code == 4
        result = anchor("undo", mistake, "--yes")
    elif moment == "answer":
        result = anchor("undo", mistake, answer=agreeing_after(interfere))
    else:
        result = anchor("undo", mistake, "--yes", before_write=at_batch(0, interfere))
    conflict, error, *undo = result.err.removeprefix("Change 4 keys? [y/N] ").splitlines()
    assert result.code == 4
    assert conflict.startswith(f"conflict: {app}{key}  ")
    assert f" at revision {revisions[0]} (" in conflict
    if (name, moment) == ("created and deleted", "write"):  # no condition can detect it
        assert "changed 4 of 4 keys" in error
        assert f" undo {revisions[0] + 1} " in undo[0]
    else:
        assert "nothing was changed" in error
        assert ([newest(client)], undo) == (revisions, [])


def test_key_that_another_client_restores_meanwhile_is_left_out(anchor, client, app, mistake):
    restore = at_batch(0, lambda: client.put(app + "changed", "on"))
    result = anchor("undo", mistake, "--yes", before_write=restore)
    assert (result.code, "Changed 3 keys" in result.out) == (0, True)
    assert state(client, app) == BEFORE


def test_complete_undo_does_not_hide_the_changes_after_it(anchor, client, app, mistake):
    anchor("undo", mistake, "--yes")
    client.put(app + "changed", "later")
    assert anchor("undo", mistake, "--yes").code == 4


def test_range_undoes_its_net_effect_on_the_given_prefix(anchor, client, app):
    client.put(app + "a /x", "1")
    first = client.put(app + "a /x", "2").revision
    client.put(app + "a /brief", "1")
    client.delete(app + "a /brief")
    client.put(app + "ab", "kept")
    last = client.put(app + "a /x", "3").revision
    assert anchor("undo", f"{first}..{last}", "--prefix", app + "a ", "--yes").code == 0
    assert state(client, app) == {b"a /x": b"1", b"ab": b"kept"}


def test_locks_are_neither_released_nor_revived(anchor, client, app):
    with client.lock(app + "lock") as lock:
        acquired = newest(client)
        held = anchor("undo", acquired, "--yes")
        assert not lock.lost
        assert len(state(client, app)) == 1
    released = anchor("undo", newest(client), "--yes")
    for result in (held, released):
        assert result.code == 0
        assert result.out.endswith("Skipped 1 key with a TTL or lease.\nNothing to undo.\n")
    assert state(client, app) == {}


def test_revision_outside_the_history_gets_the_available_range(anchor, client, mistake):
    future = anchor("undo", mistake + 100, "--yes")
    client.administer("POST", "/compact", {"revision": mistake})
    compacted = anchor("undo", mistake, "--yes")
    for result in (future, compacted):
        assert (result.code, result.out) == (1, "")
        assert str(mistake) in result.err.split(": ", 2)[2]


def test_prefix_deletion_suggests_a_command_that_undoes_it(endpoint, client, app, mistake):  # noqa: ARG001
    before = state(client, app)
    deleted = run("del", "--prefix", app, "--endpoints", endpoint)
    words = shlex.split(deleted.stderr.decode())
    assert run(*words[words.index("undo") :], "--yes").returncode == 0
    assert state(client, app) == before
