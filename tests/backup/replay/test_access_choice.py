"""Who has access after a restore, for each course that the later timelines can take."""

from typing import NamedTuple

import pytest

from anchor.backup.replay.access_choice import CHOSEN_FOR, Timeline, chosen_for, decide_access

ORIGINAL, SECOND, THIRD = (letter * 32 for letter in "abc")
ALL = "ann bob 1 2"
OUTDATED, RIVAL = "did not begin with its last users", "not known to have replaced"


def records(text):
    """``ann`` is a user, ``ann=2`` is that user after a change, and ``1`` is a token."""
    found = {}
    for word in text.split():
        name, _, content = word.partition("=")
        kind = "token" if name.isdigit() else "user"
        found[f"{kind}/{name}".encode()] = content.encode() or b"{}"
    return found


def from_archive(first, last, cluster=SECOND, *, latest=ALL, is_successor=True):
    """``latest`` is what the restore has given it, or None after ``--users=old``."""
    mark = {CHOSEN_FOR: chosen_for(cluster, latest and records(latest))}
    return Timeline(cluster, records(first) | mark, records(last), is_successor)


def from_file(first, last, cluster=SECOND, *, has_start=True):
    inherited = {CHOSEN_FOR: chosen_for(ORIGINAL)}  # The original may have been restored too.
    return Timeline(cluster, records(first) | inherited, records(last), True, has_start)


def rehearsal(first, last):
    return from_archive(first, last, is_successor=False)


class Case(NamedTuple):
    """At the restored point, the original cluster has ``ann bob 1 2``."""

    end: str  # of the original cluster
    later: list
    latest: str
    old: str = "ann bob 1 2"
    warning: str = ""


CASES = {
    "nothing has changed": Case(ALL, [], ALL),
    "the original has changed": Case("ann=2 eve 1 3", [], "ann=2 eve 1 3", old="ann bob 1"),
    "a successor has changed": Case(
        ALL, [from_archive(ALL, "ann=2 eve 1 3")], "ann=2 eve 1 3", old="ann bob 1"
    ),
    "a successor has removed a user before its first backup": Case(
        ALL, [from_archive("ann 1", "ann 1")], "ann 1"
    ),
    "a successor has added a user before its first backup": Case(
        ALL, [from_archive(f"{ALL} eve 3", f"{ALL} eve 3")], f"{ALL} eve 3"
    ),
    "--users=old has undone a break-in": Case(
        "ann=2 bob eve 1 2 3", [from_archive(ALL, ALL, latest=None)], ALL
    ),
    "the original has changed between the restore and the successor's start": Case(
        "ann=2 1", [from_archive(ALL, ALL)], "ann=2 1", old="ann bob 1", warning=OUTDATED
    ),
    "a current file was restored": Case(ALL, [from_file(ALL, "ann 1")], "ann 1", old="ann bob 1"),
    "an old file was restored": Case(
        ALL, [from_file("ann=0 leaked 9", "ann=0 leaked 9 new 8")], f"{ALL} new 8", warning=OUTDATED
    ),
    "an old file has a token that was revoked later": Case(
        "ann bob 1", [from_file(ALL, ALL)], "ann bob 1", old="ann bob 1"
    ),
    "a file from before a break-in was restored": Case(
        f"{ALL} eve 3", [from_file(ALL, ALL)], ALL, warning=OUTDATED
    ),
    "a successor's first backup is gone": Case(
        ALL, [from_file("ann 1", "ann 1", has_start=False)], "ann 1"
    ),
    "an old file was tried, and then the archive": Case(
        ALL,
        [from_file("leaked 9", "leaked 9"), from_archive("ann 1", "ann 1", THIRD)],
        "ann 1",
    ),
    "the archive was restored, and then a current file": Case(
        ALL, [from_archive(ALL, ALL), from_file(ALL, f"{ALL} new", THIRD)], f"{ALL} new"
    ),
    "a rehearsal has changed nothing": Case(ALL, [rehearsal(ALL, ALL)], ALL),
    "a rehearsal revokes, but does not grant": Case(
        ALL, [rehearsal(ALL, "ann=2 eve 1 3")], "ann bob 1", old="ann bob 1", warning=RIVAL
    ),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_the_latest_and_the_old_records(case):
    own = Timeline(ORIGINAL, records(ALL), records(case.end))
    newest = [own, *(each for each in case.later if each.is_successor)][-1]
    current = [newest, *(each for each in case.later if not each.is_successor)]
    access = decide_access(own, case.later, newest, current)
    assert (access.latest, access.old) == (records(case.latest), records(case.old))
    assert [case.warning in each for each in access.warnings] == ([True] if case.warning else [])


@pytest.mark.parametrize("later", [[], [from_file(ALL, ALL)]], ids=["alone", "an old file"])
def test_a_node_that_was_removed_later_stays_removed(later):
    removal = {b"removed-node/node3": b"{}"}
    own = Timeline(ORIGINAL, records(ALL), records(ALL) | removal)
    access = decide_access(own, later, [own, *later][-1], [])
    assert access.latest == access.old == records(ALL) | removal


def test_the_example_in_the_docstring():
    own = Timeline(ORIGINAL, records(ALL), records("ann 1 2"))
    successor = from_file(f"{ALL} 9", f"{ALL} 9 3")
    rival = from_archive("ann 1 2", "ann eve 1", THIRD, is_successor=False)
    access = decide_access(own, [successor, rival], successor, [successor, rival])
    assert (access.latest, access.old) == (records("ann 1 3"), records("ann bob 1"))
    first, second = access.warnings
    assert RIVAL in first
    assert OUTDATED in second
