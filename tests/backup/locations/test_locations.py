"""What a directory and S3 have in common."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.backup.locations import LocationError, Problem, open_location
from anchor.backup.locations.s3 import PART_BYTES


@pytest.fixture(params=["directory", pytest.param("s3", marks=pytest.mark.system)])
def location(request, tmp_path):
    is_s3 = request.param == "s3"
    return open_location(request.getfixturevalue("s3").address if is_s3 else tmp_path)


def names(location, *arguments):
    return [each.name for each in location.list(*arguments)]


@pytest.mark.parametrize("size", [0, 100, PART_BYTES + 300_000])
def test_object_is_created_once(location, size):
    content = random.Random(size).randbytes(size)
    chunks = [content[start : start + 65_536] for start in range(0, size, 65_536)]
    assert location.create("a/b@1.backup", iter(chunks))
    assert not location.create("a/b@1.backup", [b"other", *chunks])
    assert b"".join(location.read("a/b@1.backup")) == content
    assert [(each.name, each.size_bytes) for each in location.list()] == [("a/b@1.backup", size)]


@pytest.mark.parametrize("size", [100, PART_BYTES + 1])
def test_failing_source_leaves_no_object_and_keeps_its_exception(location, size):
    def chunks():
        yield bytes(size)
        raise OSError("from the source")

    with pytest.raises(OSError, match="from the source"):
        location.create("a", chunks())
    assert names(location) == []


def test_one_of_several_writers_to_a_directory_wins(tmp_path):
    location = open_location(tmp_path)
    with ThreadPoolExecutor(4) as pool:
        created = list(pool.map(lambda n: location.create("a/b", [bytes([n])]), range(4)))
    assert sum(created) == 1
    assert b"".join(location.read("a/b")) == bytes([created.index(True)])


def test_listing_selects_by_prefix_and_position(location):
    stored = ["a-1", "a-2", "b/1/x", "b/1/y", "b/10/x", "b/2/x", "bb/1", "c"]
    for name in reversed(stored):
        location.create(name, [b"x"])
    for prefix in ("", "a-", "b", "b/", "b/1", "b/1/", "d/"):
        for after in ("", "a-1", "b/1/x", "b/10/a", "b/3/0", "z"):
            expected = [name for name in stored if name.startswith(prefix) and name > after]
            assert names(location, prefix, after) == expected, (prefix, after)


@pytest.mark.system
def test_more_objects_than_one_page_are_listed_and_deleted(location):
    stored = [f"s/{number // 400}/{number:04}" for number in range(1050)]
    with ThreadPoolExecutor(4) as pool:
        assert all(pool.map(lambda name: location.create(name, []), stored))
    assert names(location, "s/") == stored
    assert names(location, "s/", stored[20]) == stored[21:]
    location.delete(*stored[:-1], "never/existed")
    assert names(location) == stored[-1:]


def test_missing_object_is_named(location):
    with pytest.raises(LocationError) as caught:
        next(location.read("gone"))
    assert caught.value.problem is Problem.MISSING
    assert str(caught.value).startswith(f"{location}/gone: ")
