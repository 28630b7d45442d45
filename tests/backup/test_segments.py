"""The format and the names of segments."""

import random
import zlib
from dataclasses import replace
from hashlib import sha256

import pytest

from anchor.backup import segments
from anchor.backup.locations import open_location
from anchor.backup.segment_writer import COMPRESSED_BYTES_PER_SECOND, ArchiveWriter
from anchor.backup.segments import (
    Segment,
    SegmentError,
    SegmentName,
    decode_segment,
    encode_segment,
    parse_segment_name,
    segments_after,
)
from anchor.fsm.encoding.batches import wall_suffix
from anchor.raft import Entry, EntryKind

CLUSTER = "14c106c31a7f7c87030707f4439562a5"
NAME = SegmentName(CLUSTER[:8], 1_234_567, 1_234_566, 900, 1500, 1000, 2000)
ENTRIES = [
    Entry(1_234_566, 3, EntryKind.NOOP, b""),
    Entry(1_234_567, 3, EntryKind.COMMAND, b"payload"),
]
SEGMENT = Segment(NAME, CLUSTER, b"digest", ENTRIES)


@pytest.mark.parametrize(
    ("name", "ending"),
    [
        (NAME, "r900-1500-t1000-2000.segment"),
        (replace(NAME, is_encrypted=True, is_exact=False), "r900-min1500-t1000-2000.segment.age"),
    ],
)
def test_names_keep_their_form(name, ending):
    assert str(name) == f"segments/14c106c3/000000/123/0000001234567-1234566-{ending}"
    assert parse_segment_name(str(name)) == name
    assert segments_after(CLUSTER, 1_234_566) < str(name) < segments_after(CLUSTER, 1_234_567)


@pytest.mark.parametrize(
    ("old", "new"), [("/123/", "/124/"), ("-1234566", "-1234568"), ("r900", "r0900"), ("nt", "nt~")]
)
def test_other_names_are_not_segments(old, new):
    assert parse_segment_name(new.join(str(NAME).rsplit(old, 1))) is None


def test_every_altered_byte_and_truncation_is_detected():
    content = encode_segment(SEGMENT)
    assert decode_segment(NAME, content) == SEGMENT
    for position in range(len(content)):
        altered = bytearray(content)
        altered[position] ^= 1
        for damaged in (bytes(altered), content[:position]):
            with pytest.raises(SegmentError, match=f"^{NAME}: "):
                decode_segment(NAME, damaged)


def test_renamed_segment_is_rejected_but_a_decrypted_one_is_not():
    content = encode_segment(replace(SEGMENT, name=replace(NAME, is_encrypted=True)))
    assert decode_segment(NAME, content).entries == ENTRIES
    with pytest.raises(SegmentError, match="under another name"):
        decode_segment(replace(NAME, end_revision=1501), content)


def test_newer_format_is_named():
    content = bytearray(encode_segment(SEGMENT)[:-32])
    content[9] = 2
    with pytest.raises(SegmentError, match="format 2; read it with a newer version"):
        decode_segment(NAME, bytes(content) + sha256(content).digest())


def test_decompression_is_bounded(monkeypatch):
    monkeypatch.setattr(segments, "MAX_SEGMENT_BYTES", 20)
    with pytest.raises(SegmentError, match="too large"):
        decode_segment(NAME, encode_segment(SEGMENT))


@pytest.mark.parametrize(
    "payload", [b"text " * 20_000, random.Random(1).randbytes(100_000)], ids=len
)
def test_segment_is_about_as_small_as_its_compressed_entries(payload):
    segment = replace(SEGMENT, entries=[ENTRIES[0], replace(ENTRIES[1], payload=payload)])
    content = encode_segment(segment)
    assert len(content) < len(zlib.compress(payload)) + 1000
    assert decode_segment(NAME, content) == segment


def test_entries_beyond_the_rate_of_compression_are_stored_as_they_are(tmp_path):
    location, payload = open_location(tmp_path), bytes(2 * COMPRESSED_BYTES_PER_SECOND)
    writer = ArchiveWriter(location, CLUSTER, clock=iter([0, 0, 1, 2.5]).__next__)
    entries = [Entry(index, 1, EntryKind.CONFIGURATION, payload) for index in (1, 2, 3)]
    sizes = [writer.write_entries([entry], 1, 1, b"digest") for entry in entries]
    assert [size > len(payload) for size in sizes] == [False, True, False]
    names = [each.name for each in location.list()]
    decoded = [decode_segment(parse_segment_name(n), (tmp_path / n).read_bytes()) for n in names]
    assert [segment.entries[0] for segment in decoded] == entries


def test_segment_ends_where_the_clock_was_set_back(tmp_path):
    times_ms = (50_000, 49_500, 0, 51_000, 20_000, 21_000)
    entries = [
        Entry(index, 1, EntryKind.COMMAND, wall_suffix(time_ms / 1000) if time_ms else b"")
        for index, time_ms in enumerate(times_ms, 1)
    ]
    location = open_location(tmp_path)
    ArchiveWriter(location, CLUSTER).write_entries(entries, 7, 9, b"digest")
    assert [parse_segment_name(each.name) for each in location.list()] == [
        SegmentName(CLUSTER[:8], 4, 1, 7, 7, 49_500, 51_000, is_exact=False),
        SegmentName(CLUSTER[:8], 6, 5, 7, 9, 20_000, 21_000),
    ]
