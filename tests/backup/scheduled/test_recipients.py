"""Which keys the latest point needs, by the records in the location."""

from datetime import UTC, datetime

import pytest

from anchor.backup.locations import StoredObject
from anchor.backup.locations.backups import Position, backup_name
from anchor.backup.scheduled.listing import build_listing, recipients_name
from anchor.backup.scheduled.recipients import WINDOW_SECONDS, Allowance, Keys, needed_keys
from anchor.backup.timelines import Marker

NAME = backup_name(
    "c", "node1", datetime(2026, 3, 1, tzinfo=UTC), Position(10, 1, 1), encrypted=True
)


def listing_of(*names):
    return build_listing([StoredObject(name, 0, 0.0) for name in names], "c", "node1", 0.0)


@pytest.mark.parametrize(
    ("recorded", "marker", "expected"),
    [
        (["new"], None, Keys.CURRENT),
        (["old"], None, Keys.OTHER),
        ([], None, Keys.UNKNOWN),
        (["new", "old"], None, Keys.UNKNOWN),
        (["new"], Marker(recipients="new", recipients_index=10), Keys.CURRENT),
        (["new"], Marker(recipients="new", recipients_index=11), Keys.OTHER),
        (["new"], Marker(recipients="old"), Keys.OTHER),
        (["new"], Marker(), Keys.UNKNOWN),
    ],
)
def test_backup_and_later_segments_must_be_for_the_current_recipients(recorded, marker, expected):
    (backup,) = listing_of(NAME, *(recipients_name(NAME, each) for each in recorded)).files
    assert needed_keys("new", backup, marker) is expected
    assert needed_keys("", backup, marker) is Keys.OTHER


def test_record_is_deleted_with_its_backup_or_after_it():
    record = recipients_name(NAME, "new")
    assert listing_of(NAME, record).expired_names(1) == (NAME, record)
    assert listing_of(NAME, record).leftovers == ()
    assert listing_of(record).leftovers == (record,)


def test_backups_for_changed_recipients_are_limited():
    now = 0.0
    allowance = Allowance(lambda: now)
    for _ in range(6):
        assert allowance.is_left(3)
        allowance.use()
    assert not allowance.is_left(3)
    now += WINDOW_SECONDS
    assert allowance.is_left(3)
