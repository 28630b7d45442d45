"""An error is never taken for a missing file."""

import errno
import os
import re
from functools import partial
from pathlib import Path

import pytest

from anchor.settings import LOCK_FILE
from anchor.storage import DataDirectory, StorageError
from anchor.storage.directory import MARK_FILE, RAFT_DATABASE, STATE
from anchor.system.file_status import exists, glob, is_dir, is_file, rglob

CHECKS = exists, is_dir, is_file
PACKAGE = Path(__file__).parents[2] / "anchor"


def test_the_checks_agree_with_pathlib_if_there_is_no_error(tmp_path):
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "pipe")
    for link, target in {"link": "file", "dangling": "missing", "loop": "loop"}.items():
        (tmp_path / link).symlink_to(target)
    for name in (".", "file", "pipe", "link", "dangling", "loop", "missing", "file/below", "a\0"):
        path = tmp_path / name
        assert [check(path) for check in CHECKS] == [path.exists(), path.is_dir(), path.is_file()]


@pytest.mark.parametrize("pattern", ["*", "*.log", ".*", "LOG*", "nothing"])
def test_the_listings_agree_with_pathlib_if_there_is_no_error(tmp_path, pattern):
    for name in ("1.log", "2.LOG", ".hidden", "a/3.log", "a/b.log/LOG"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    for link, target in {"link": "a", "dangling.log": "missing", "loop": "loop"}.items():
        (tmp_path / link).symlink_to(target)
    for name in (".", "link", "1.log", "loop", "missing"):
        path = tmp_path / name
        assert sorted(glob(path, pattern)) == sorted(path.glob(pattern))
        assert sorted(rglob(path, pattern)) == sorted(path.rglob(pattern))


@pytest.mark.parametrize(
    "check", [*CHECKS, partial(glob, pattern="*"), partial(rglob, pattern="*")]
)
def test_another_error_is_raised(check, tmp_path):
    with pytest.raises(OSError, match=os.strerror(errno.ENAMETOOLONG)):
        check(tmp_path / ("x" * 300))


@pytest.mark.parametrize("part", [RAFT_DATABASE, f"{STATE}/1"])
def test_no_database_is_created_over_data_that_cannot_be_listed(tmp_path, monkeypatch, part):
    (tmp_path / LOCK_FILE).touch()
    (tmp_path / part).mkdir(parents=True)
    (tmp_path / part / "000009.sst").write_bytes(b"data")
    scandir = os.scandir

    def failing(path):
        if path in {tmp_path / part, str(tmp_path / part)}:
            raise OSError(errno.EIO, os.strerror(errno.EIO), path)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", failing)
    with pytest.raises(StorageError, match=os.strerror(errno.EIO)):
        DataDirectory.open(tmp_path, "n1")
    assert not (tmp_path / MARK_FILE).exists()


@pytest.mark.parametrize(
    "package",
    ["agent", "backup", "cli/commands", "cli/serve", "formats", "node", "storage"],
)
def test_code_that_changes_files_does_not_use_the_checks_of_pathlib(package):
    """An ``entry`` is from ``os.scandir``, which raises. A clean-up may be "best effort"."""
    check = re.compile(
        r".*(?<!entry)\.(?:(?:exists|is_dir|is_file)\(\)|r?glob\((?!.*best effort)).*"
    )
    sources = [path.read_text("utf-8") for path in (PACKAGE / package).rglob("*.py")]
    assert sources
    assert [line for source in sources for line in check.findall(source)] == []
