"""Retention deletes old segments, but none that a backup needs."""

from __future__ import annotations

import os
import time
from datetime import UTC, datetime

import pytest

from anchor.backup.locations import open_location
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.scheduled import retention
from anchor.backup.segments import (
    SegmentName,
    gap_name,
    parse_gap_name,
    parse_segment_name,
)

OURS, THEIRS = "c0ffee00", "0ddba110"
HOUR = 3600


def backup(index, hours_ago=0, node="node1", cluster=OURS):
    started_at = datetime.fromtimestamp(time.time() - hours_ago * HOUR, UTC)
    return backup_name(cluster, node, started_at, index and Position(index, 1, 1))


def segment(last, cluster=OURS):
    return str(SegmentName(cluster, last, last - 9, 1, 1, 1, 1))


def fill(location, *names):
    """Store segments that end at 10, 20, 30 and 40, and these objects."""
    for name in (*map(segment, (10, 20, 30, 40)), *names):
        location.create(name, [])
    return location


def remaining(location):
    """Apply retention, and return where our remaining segments end."""
    retention.delete_unneeded_segments(location, OURS, "node1", lambda: None)
    segments = (parse_segment_name(each.name) for each in location.list(f"segments/{OURS}/"))
    return [each.last_index for each in segments if each]


@pytest.fixture
def location(tmp_path):
    return open_location(tmp_path)


@pytest.mark.parametrize(
    ("indexes", "expected"),
    [
        ((), [10, 20, 30, 40]),
        ((19, 35), [20, 30, 40]),
        ((20, 35), [30, 40]),
        ((45,), [40]),  # it shows where the archive ends
    ],
)
def test_segments_after_the_first_backup_stay(location, indexes, expected):
    assert remaining(fill(location, *map(backup, indexes))) == expected


def test_misdated_backup_keeps_its_segments(location):
    assert remaining(fill(location, backup(35, 1), backup(15, -1000, "node2"))) == [20, 30, 40]


@pytest.mark.parametrize("kind", ["directory", pytest.param("s3", marks=pytest.mark.system)])
def test_backup_that_another_node_is_writing_keeps_its_segments(location, kind, request):
    if kind == "s3":
        location = open_location(request.getfixturevalue("s3").address)
    partial = f".{backup(15, node='node2')}.7.part"
    assert remaining(fill(location, backup(35), partial)) == [20, 30, 40]
    location.delete(partial)
    assert remaining(location) == [40]


def test_other_clusters_and_foreign_files_have_no_effect(location, monkeypatch):
    monkeypatch.setattr(retention, "BATCH_SIZE", 2)
    foreign = {
        backup(5, cluster=THEIRS),
        segment(10, THEIRS),
        gap_name(THEIRS, 1),
        f"{segment(10)}.x",
    }
    assert remaining(fill(location, backup(35), *foreign)) == [40]
    assert foreign <= {each.name for each in location.list()}


def test_old_gap_records_are_deleted_except_for_the_newest(location):
    remaining(fill(location, backup(35), gap_name(OURS, 1), gap_name(OURS, 25)))
    assert [parse_gap_name(each.name) for each in location.list("gaps/")] == [25]


@pytest.mark.parametrize(
    ("hours_ago", "expected"), [(2.5, [30, 40]), (0, []), (-1000, [10, 20, 30, 40])]
)
def test_backup_without_an_index_keeps_the_segments_since_its_date(location, hours_ago, expected):
    fill(location, backup(None, hours_ago))
    for last, hours in ((10, 4), (20, 3), (30, 2), (40, 1)):
        os.utime(location.path / segment(last), (0, time.time() - hours * HOUR))
    assert remaining(location) == expected
