"""A replay from S3 downloads segments before it needs them."""

import threading

import pytest

from anchor.backup.locations import LocationError, Problem
from anchor.backup.replay import Archive, state_at
from anchor.backup.replay.downloads import MAX_OBJECT_BYTES, ReadAhead
from tests.support.backup.replay_archives import at


class Remote:
    """A directory with the address of a bucket, which notes the reads of segments."""

    def __init__(self, location, before_read=str):
        self.list, self._read, self.before_read = location.list, location.read, before_read
        self.reads = []

    def __str__(self):
        return "s3://bucket"

    def read(self, name):
        if name.startswith("segments/"):
            self.reads.append(name)
            self.before_read(name)
        yield from self._read(name)


def test_segments_are_downloaded_together_and_once(old):
    first, *others = old.fill(range(2, 10))
    together = threading.Barrier(len(others), timeout=60)
    remote = Remote(old.location, lambda name: name.endswith(first.name) or together.wait())
    with state_at(Archive(remote)) as state:
        assert state.machine.get(b"k").value == b"9"
    assert len(remote.reads) == 4


def test_a_failed_download_matters_only_if_the_segment_is_needed(old):
    last = old.fill(range(2, 8))[-1]

    def deny(name):
        if name.endswith(last.name):
            raise LocationError(Problem.DENIED, name, "access denied")

    archive = Archive(Remote(old.location, deny))
    with state_at(archive, at(4)) as state:
        assert state.machine.get(b"k").value == b"4"
    with pytest.raises(LocationError, match="access denied"), state_at(archive):
        pass


def test_a_large_object_is_not_held_in_memory(old):
    old.location.create("segments/large", [bytes(MAX_OBJECT_BYTES + 1)])
    remote = Remote(old.location)
    source = ReadAhead(remote)
    source.expect(["segments/large"])
    assert sum(map(len, source.read("segments/large"))) == MAX_OBJECT_BYTES + 1
    assert len(remote.reads) == 2
