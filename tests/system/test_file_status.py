"""An error is never taken for a missing file."""

import errno
import os
import re
from pathlib import Path

import pytest

from anchor.system.file_status import exists, is_dir, is_file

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


@pytest.mark.parametrize("check", CHECKS)
def test_another_error_is_raised(check, tmp_path):
    with pytest.raises(OSError, match=os.strerror(errno.ENAMETOOLONG)):
        check(tmp_path / ("x" * 300))


@pytest.mark.parametrize(
    "package", ["agent", "backup", "cli/commands", "cli/serve", "formats", "node", "storage"]
)
def test_code_that_changes_files_does_not_use_the_checks_of_pathlib(package):
    """An ``entry`` is from ``os.scandir``, which raises."""
    check = re.compile(r".*(?<!entry)\.(?:exists|is_dir|is_file)\(\).*")
    sources = [path.read_text("utf-8") for path in (PACKAGE / package).rglob("*.py")]
    assert sources
    assert [line for source in sources for line in check.findall(source)] == []
