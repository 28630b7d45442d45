"""Readers outlast a busy server, and objects that expire while they read."""

import time

import pytest

from anchor.backup.locations import LocationError, Problem, open_location
from anchor.backup.replay import Archive, downloads, state_at
from anchor.backup.replay.verify import verify


@pytest.fixture
def pauses(monkeypatch):
    seconds = []
    monkeypatch.setattr(
        downloads, "time", type("Time", (), {"sleep": seconds.append, "time": time.time})
    )
    monkeypatch.setattr("anchor.backup.locations.s3.RETRIES", 0)
    return seconds


def upload(old, server):
    files = (each for each in old.path.rglob("*") if each.is_file())
    server.objects = {str(each.relative_to(old.path)): each.read_bytes() for each in files}


def test_restore_waits_for_a_busy_server_and_says_so(old, mock_s3, pauses):
    old.fill((2, 3))
    upload(old, mock_s3)
    mock_s3.busy_requests, lines = 3, []
    archive = Archive(open_location("s3://bucket"), on_wait=lines.append)
    mock_s3.busy_requests = 7
    with state_at(archive) as state:
        assert state.machine.get(b"k").value == b"3"
    assert pauses == [0.5, 1, 2, 0.5, 1, 2, 4, 8, 15, 15]
    assert all("503 SlowDown" in line and "retrying" in line for line in lines)


def test_restore_gives_up_after_minutes(mock_s3, pauses):
    mock_s3.busy_requests = 1000
    with pytest.raises(LocationError, match="SlowDown"):
        Archive(open_location("s3://bucket"))
    assert 300 <= sum(pauses) < 320


def test_interrupted_download_resumes_where_it_was(pauses):
    class Flaky:
        def read(self, _name):
            yield from [b"a", b"bcd"] if pauses else [b"ab"]
            if not pauses:
                raise LocationError(Problem.DOWN, "it", "the connection failed")

    assert b"".join(downloads.RetryingLocation(Flaky(), str).read("a")) == b"abcd"


def test_retention_after_the_listing_is_no_damage(old):
    expired = [old.first_backup, *old.fill((2, 3))]
    to_restore, to_verify = Archive(old.location), Archive(old.location)
    old.backup()
    old.fill((4, 5))
    for path in expired:
        path.unlink()
    with state_at(to_restore) as state:
        assert state.machine.get(b"k").value == b"5"
    assert verify(to_verify, to_verify.catalogs[0]).problems == []


@pytest.mark.parametrize(("deleted", "is_damage"), [([0], False), ([0, 1], False), ([1], True)])
def test_oldest_segments_may_expire_before_their_backup(old, deleted, is_damage):
    segments = old.fill((2, 3, 4, 5))
    old.backup()
    old.fill((6, 7))
    for position in deleted:
        segments[position].unlink()
    archive = Archive(old.location)
    report = verify(archive, archive.catalogs[0])
    assert (bool(report.problems), bool(report.gaps)) == (is_damage, is_damage)


@pytest.mark.parametrize(("days_before", "is_damage"), [(0, False), (10, True)])
def test_the_segments_of_the_oldest_day_may_expire_in_any_order(
    old, mock_s3, days_before, is_damage
):
    old.fill((2, 3))
    old.seconds += days_before * 86_400
    segments = old.fill((4, 5, 6, 7, 8, 9))
    old.backup()
    old.seconds += 2 * 86_400
    old.fill((10, 11))
    segments[1].unlink()
    in_directory = Archive(old.location)
    assert verify(in_directory, in_directory.catalogs[0]).problems
    upload(old, mock_s3)
    archive = Archive(open_location("s3://bucket"))
    report = verify(archive, archive.catalogs[0])
    assert (bool(report.problems), bool(report.gaps)) == (is_damage, is_damage)
    assert (len(report.periods), bool(archive.warnings)) == (2, not is_damage)
