"""The log of an archive."""

import pytest

from anchor.backup.replay import LATEST, Archive, ArchiveError, Target
from anchor.backup.replay.history import read_log
from anchor.fsm import BumpRevision, Compact, Write
from tests.support.backup.replay_archives import at


def log(old, since=None, until=LATEST):
    archive = Archive(old.location)
    changes = read_log(archive, (b"k", b"l"), since, until, with_values=True)
    return [int(each.record[-1:]) for each in changes], " ".join(archive.warnings)


def test_the_log_spans_backups_and_compactions(old):
    old.fill((2, 3))
    old.execute(Compact(3), after_ms=0)
    old.backup()
    old.execute(Write(b"k", b"4"), Write(b"k", b"5"), Write(b"k", b"6"), Write(b"other", b""))
    old.fill((7, 8))
    assert log(old) == ([2, 3, 4, 5, 6, 7, 8], "")
    assert log(old, Target(4), Target(5)) == ([5], "")
    assert log(old, at(2), at(4)) == ([3, 4, 5, 6], "")
    assert log(old, at(4), Target(8)) == ([7], "")
    assert log(old, Target(2), at(3)) == ([3], "")
    for since, until in (Target(5), Target(2)), (at(4), at(2)):
        with pytest.raises(ArchiveError, match="give the earlier point first"):
            log(old, since, until)


def test_the_log_reports_a_revision_after_the_archive(old):
    old.fill((2, 3))
    assert log(old, Target(3)) == log(old, Target(3), Target(3)) == ([], "")
    with pytest.raises(ArchiveError, match=r"revision 4 is outside .* to revision 3 "):
        log(old, Target(4))
    values, warnings = log(old, None, Target(4))
    assert (values, "the archive ends with revision 3 " in warnings) == ([2, 3], True)


def test_the_log_continues_after_a_recovery(old):
    old.put(2)
    old.execute(BumpRevision(5000))
    old.fill((3, 4))
    assert log(old) == ([2, 3, 4], "")


def test_the_log_says_what_it_lacks(old):
    old.fill((2, 3))
    old.put(4)
    old.gap()
    old.backup()
    old.fill((5, 6))
    values, warnings = log(old)
    assert values == [2, 3, 5, 6]
    assert "after revision 3 (2023-11-14T22:13:23.000Z) up to revision 4 " in warnings
    assert log(old, at(3.5))[0] == [5, 6]
    assert log(old, at(-50), at(2)) == ([2], "")
    values, warnings = log(old, at(50))
    assert (values, "the archive ends with revision 6 " in warnings) == ([], True)
    with pytest.raises(ArchiveError, match="outside the archive"):
        log(old, None, at(-50))
    old.first_backup.unlink()
    values, warnings = log(old, Target(2))
    assert (values, "since revision 2 up to revision 4 " in warnings) == ([5, 6], True)
