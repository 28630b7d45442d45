"""The model finds each kind of missing sync in strace's output, and accepts the correct order."""

from pathlib import Path

import pytest

from tests.durability.disk import Disk
from tests.durability.tracing import replay

ROOT = Path("/d")

CREATE = '1 openat(AT_FDCWD</>, "/d/.new", O_WRONLY|O_CREAT|O_EXCL, 0600) = 3</d/.new>'
WRITE = '1 write(3</d/.new>, "x"..., 5) = 5'
SYNC = "1 fsync(3</d/.new>) = 0"
RENAME = '1 rename("/d/.new", "/d/new") = 0'
LINK = '1 linkat(4</d>, ".new", 4</d>, "new", 0) = 0'
SYNC_DIRECTORY = "1 fsync(4</d>) = 0"
DELETE = '1 unlinkat(4</d>, "old", 0) = 0'
SYNC_LOG = "1 io_submit(0x7f, 1, [{aio_data=0, aio_fildes=5</d/raft.db/000004.log>}]) = 1"


def violations(*lines):
    disk = Disk(ROOT, [ROOT / "old", ROOT / "raft.db", ROOT / "raft.db/000004.log"])
    replay(lines, disk)
    disk.finish()
    return {" ".join(each) for each in disk.violations}


@pytest.mark.parametrize("publish", [RENAME, LINK])
def test_a_file_is_synced_before_it_is_published_and_its_directory_afterwards(publish):
    assert violations(CREATE, WRITE, SYNC, publish, SYNC_DIRECTORY) == set()
    assert violations(CREATE, WRITE, SYNC, SYNC_DIRECTORY, publish) == {"finish name new"}
    assert violations(CREATE, SYNC, WRITE, publish, SYNC_DIRECTORY) == {
        "publish content new",
        "finish content new",
    }


def test_a_directory_is_published_with_the_names_in_it():
    filled = '1 mkdir("/d/.new", 0700) = 0', '1 symlink("../old", "/d/.new/link") = 0'
    assert violations(*filled, SYNC, RENAME, SYNC_DIRECTORY) == set()
    assert "publish name new/link" in violations(*filled, RENAME, SYNC_DIRECTORY)


def test_a_symbolic_link_is_published_after_its_target():
    target, link = '1 mkdir("/d/target", 0700) = 0', '1 symlink("target", "/d/.new") = 0'
    assert violations(target, SYNC_DIRECTORY, link, RENAME, SYNC_DIRECTORY) == set()
    assert violations(target, link, RENAME, SYNC_DIRECTORY) == {"publish name target"}


@pytest.mark.parametrize(("step", "rule"), [(DELETE, "delete"), (SYNC_LOG, "commit")])
def test_a_thread_relies_on_its_new_name_only_once_that_is_durable(step, rule):
    in_other_thread = step.replace("1", "2", 1)
    assert violations(CREATE, RENAME, SYNC_DIRECTORY, step, SYNC_DIRECTORY) == set()
    assert violations(CREATE, RENAME, in_other_thread, SYNC_DIRECTORY) == set()
    assert violations(CREATE, RENAME, step, SYNC_DIRECTORY) == {f"{rule} name new"}


def test_a_deletion_needs_a_sync():
    assert violations(DELETE) == {"finish deletion old"}


def test_a_file_is_not_overwritten_in_place():
    emptied = '1 openat(AT_FDCWD</>, "/d/old", O_WRONLY|O_CREAT|O_TRUNC, 0666) = 3</d/old>'
    assert violations(emptied) == {"overwrite content old"}


def test_a_write_with_o_dsync_needs_no_sync():
    opened = CREATE.replace("O_EXCL", "O_DSYNC")
    assert violations(opened, WRITE, RENAME, SYNC_DIRECTORY) == set()


@pytest.mark.parametrize(("result", "found"), [("0", set()), ("-1 EIO", {"finish deletion old"})])
def test_a_call_that_another_thread_interrupts_counts_if_it_succeeds(result, found):
    start, end = "1 fsync(4</d> <unfinished ...>", f"1 <... fsync resumed>) = {result}"
    assert violations(DELETE, start, '2 write(6<pipe:[7]>, "x", 1) = 1', end) == found
