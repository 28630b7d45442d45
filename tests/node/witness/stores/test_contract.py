"""What every kind of storage guarantees, checked against the real thing."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.backup.locations import open_location
from anchor.node.witness.stores.interface import MAX_RECORD_BYTES
from tests.node.witness.stores.support import backend
from tests.support.scale import scaled

pytestmark = pytest.mark.system

SYSTEM = ("s3", "secure cluster")
WRITERS = 3


@pytest.fixture(
    params=[
        "directory",
        "cluster",
        *(pytest.param(each, marks=pytest.mark.system) for each in SYSTEM),
    ]
)
def storage(request, tmp_path):
    """Return a location, its credentials, and a function that lists what is stored there."""
    if request.param == "directory":
        return str(tmp_path), None, lambda: list(tmp_path.iterdir())
    if request.param == "s3":
        location = request.getfixturevalue("s3_location")
        return location, None, lambda: list(open_location(location.rpartition("/")[0]).list())
    hq = request.getfixturevalue("plain_hq" if request.param == "cluster" else "secure_hq")
    location, credentials = hq.new_location(), hq.certificates and hq.credentials()
    return location, credentials, lambda: hq.keys(location)


def test_a_record_is_probed_created_swapped_and_deleted(storage, store):
    location, credentials, contents = storage
    ours, theirs = store(location, credentials), backend(location, credentials)
    assert ours.read() is None
    assert ours.create(b"\x00first\xff")
    assert not theirs.create(b"other")
    first = theirs.read()
    assert first.data == b"\x00first\xff"

    ours.probe()
    assert len(contents()) == 1
    assert ours.read() == first

    assert ours.swap(first.tag, b"second")
    assert not theirs.swap(first.tag, b"late")
    assert not theirs.swap("", b"unconditional")
    second = theirs.read()
    assert second.data == b"second"

    ours.delete()
    ours.delete()
    assert not ours.swap(second.tag, b"recreated")
    assert theirs.read() is None
    assert contents() == []


def test_the_tags_of_a_deleted_record_do_not_match_its_successor(storage):
    record, tags = backend(*storage[:2]), []
    for name in (b"old", b"new"):
        record.delete()
        assert record.create(name)
        assert not any(record.swap(tag, b"late") for tag in tags)
        tags.append(record.read().tag)
    assert record.read().data == b"new"


def test_concurrent_increments_are_never_lost_and_reads_never_go_back(storage):
    backend(*storage[:2]).create(b"")

    def append(letter):
        record, written, seen = backend(*storage[:2]), 0, b""
        while written < scaled(4):
            stored = record.read()
            assert stored.data.startswith(seen)
            seen = stored.data
            written += record.swap(stored.tag, seen + letter)
        return letter * written

    with ThreadPoolExecutor(WRITERS) as pool:
        acknowledged = b"".join(pool.map(append, (b"a", b"b", b"c")))
    assert sorted(backend(*storage[:2]).read().data) == sorted(acknowledged)


def test_a_read_is_bounded(storage):
    record = backend(*storage[:2])
    record.create(b"x" * (4 * MAX_RECORD_BYTES))
    assert record.read().data == b"x" * MAX_RECORD_BYTES
