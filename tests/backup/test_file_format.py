"""The backup file format: round trips, and rejection of any damage."""

from __future__ import annotations

import io
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.backup import file_format
from anchor.backup.file_format import BackupError, BackupHeader, BackupReader
from tests.support.backup.samples import HEADER, RECORDS, written


def read(content: bytes) -> tuple[BackupHeader, list[tuple[bytes, bytes]]]:
    """Decode a complete backup."""
    reader = BackupReader(io.BytesIO(content).read, "f")
    records = [record for batch in reader.batches() for record in batch]
    assert reader.record_count == len(records)
    assert reader.bytes_read == len(content)
    return reader.header, records


@given(
    st.dictionaries(st.binary(min_size=1, max_size=40), st.binary(max_size=200)),
    st.integers(1, 500),
    st.integers(1, 64),
)
def test_round_trip_with_any_part_and_read_size(
    records: dict[bytes, bytes], part_bytes: int, max_read_bytes: int
) -> None:
    content = written(sorted(records.items()), part_bytes)
    source = io.BytesIO(content)
    reader = BackupReader(lambda size: source.read(min(size, max_read_bytes)), "f")
    decoded = [record for batch in reader.batches() for record in batch]
    assert (reader.header, decoded) == (HEADER, sorted(records.items()))


def test_every_flipped_byte_is_rejected() -> None:
    content = written(RECORDS)
    assert read(content) == (HEADER, RECORDS)
    rng = random.Random(1)
    for at in range(len(content)):
        for flip in (0x01, 0x80, rng.randrange(1, 256)):
            altered = bytearray(content)
            altered[at] ^= flip
            with pytest.raises(BackupError, match=r"^f: "):
                read(bytes(altered))


def test_truncation_at_every_length_is_rejected() -> None:
    content = written(RECORDS)
    for length in range(len(content)):
        with pytest.raises(BackupError, match=r"is truncated|is not an anchor backup"):
            read(content[:length])


def test_data_after_the_end_is_rejected() -> None:
    with pytest.raises(BackupError, match="data follows its end"):
        read(written(RECORDS) + b"\0")


def parts(content: bytes) -> list[bytes]:
    """Split a backup into its parts, with the preamble joined to the header."""
    split, at = [], file_format.PREAMBLE.size
    while at < len(content):
        _, length = file_format.PART_HEAD.unpack_from(content, at)
        end = at + file_format.PART_HEAD.size + length + file_format.PART_CHECKSUM.size
        split.append(content[at:end])
        at = end
    split[0] = content[: file_format.PREAMBLE.size] + split[0]
    return split


def test_moved_duplicated_or_missing_parts_are_rejected() -> None:
    head, first, second, *rest = parts(written(RECORDS))
    for wrong in (
        [head, second, first, *rest],
        [head, first, first, second, *rest],
        [head, second, *rest],
        [first, second, *rest],
    ):
        with pytest.raises(BackupError):
            read(b"".join(wrong))


def test_newer_format_is_not_reported_as_damage() -> None:
    content = bytearray(written(RECORDS))
    content[9] = 9
    with pytest.raises(BackupError, match="is a backup of format 9, this version of anchor supp"):
        read(bytes(content))


def crafted(*contents: tuple[bytes, bytes]) -> bytes:
    """Build a file from these parts, with valid checksums."""
    framing = file_format._Framing()
    return framing.preamble() + b"".join(framing.part(kind, content) for kind, content in contents)


def record(key: bytes, value: bytes) -> bytes:
    """Encode one record."""
    return file_format.RECORD_HEAD.pack(len(key), len(value)) + key + value


@pytest.mark.parametrize(
    ("contents", "message"),
    [
        ([(b"R", b"")], "does not begin with a header"),
        ([(b"H", b"{}")], "not a backup that this version can read"),
        ([(b"H", b"[" * 100_000)], "not a backup that this version can read"),
        ([(b"H", HEADER.encode().replace(b": 7", b": 1e999"))], "not a backup that this"),
        ([(b"H", HEADER.encode().replace(b": 3", b": 8"))], "older than its configuration"),
        ([(b"H", HEADER.encode().replace(b": 3", b": -1"))], "older than its configuration"),
        ([(b"H", HEADER.encode()), (b"X", b"")], "a part of unknown kind"),
        ([(b"H", HEADER.encode()), (b"R", b"abc")], "not a list of records"),
        ([(b"H", HEADER.encode()), (b"R", record(b"k", b"v")[:-1])], "not a list of records"),
        ([(b"H", HEADER.encode()), (b"R", record(b"b", b"") + record(b"a", b""))], "out of order"),
        ([(b"H", HEADER.encode()), (b"R", record(b"", b""))], "out of order"),
        ([(b"H", HEADER.encode()), (b"E", b"")], "is damaged"),
        ([(b"H", HEADER.encode()), (b"E", bytes(40))], "count or hash does not match"),
    ],
)
def test_invalid_content_with_valid_checksums_is_rejected(
    contents: list[tuple[bytes, bytes]], message: str
) -> None:
    with pytest.raises(BackupError, match=message):
        read(crafted(*contents))


@pytest.mark.parametrize("length", [2**32 - 1, file_format.MAX_PART_BYTES])
def test_corrupt_length_is_not_allocated(length: int) -> None:
    content = written(RECORDS)
    at = len(parts(content)[0])
    altered = content[: at + 1] + length.to_bytes(4) + content[at + 5 :]
    sizes: list[int] = []
    source = io.BytesIO(altered)

    def recording_read(size: int) -> bytes:
        sizes.append(size)
        return source.read(size)

    with pytest.raises(BackupError, match=r"is (damaged|truncated)"):
        BackupReader(recording_read, "f").verify()
    assert max(sizes) <= file_format.MAX_READ_BYTES
