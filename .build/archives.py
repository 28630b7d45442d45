"""Reads and reproducibly writes the zip archives of the build.

This file must load in Python 3.6 and later.
"""

import io
import re
import zipfile
from pathlib import Path
from typing import TYPE_CHECKING

from environments import LOCKS, BuildError

if TYPE_CHECKING:
    Files = dict[str, bytes]  # contents by path

# These files come first and are not compressed, so that a shell script can extract them.
STORED_DIRECTORY = "runtime/"
LOCAL_HEADER_BYTES = 30  # before each file's name and content
# Measured: level 9 takes three times as long (9 s) and saves 0.6%; level 1 is 10% larger.
COMPRESSION_LEVEL = 6
# The earliest timestamp that a zip file can store.
ZIP_EPOCH = (1980, 1, 1, 0, 0, 0)


def read_archive(path: Path) -> "Files":
    """Return the contents of a zip archive's files by name."""
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name) for name in archive.namelist() if name[-1] != "/"}


def archive_bytes(contents: "Files", header: bytes, stored: "tuple[str, ...]" = ()) -> bytes:
    """Return ``header`` and a zip archive that starts with the uncompressed files ``stored``."""
    file = io.BytesIO()
    file.write(header)
    with zipfile.ZipFile(file, "w") as archive:
        for name in (*stored, *sorted(contents.keys() - stored)):
            entry = zipfile.ZipInfo(name, date_time=ZIP_EPOCH)
            entry.external_attr = (0o100755 if name.endswith(".so") else 0o100644) << 16
            entry.create_system = 3  # Unix: the attributes are file modes
            method = zipfile.ZIP_STORED if name in stored else zipfile.ZIP_DEFLATED
            archive.writestr(entry, contents[name], method, COMPRESSION_LEVEL)
    return file.getvalue()


def stored_offsets(contents: "Files") -> "dict[str, int]":
    """Return where the files of ``STORED_DIRECTORY`` are in an archive that starts with them."""
    offsets, end = {}, 0
    for name in sorted(name for name in contents if name.startswith(STORED_DIRECTORY)):
        offsets[name] = end + LOCAL_HEADER_BYTES + len(name)
        end = offsets[name] + len(contents[name])
    return offsets


def filled_in(module: str, constant: str, value: object) -> bytes:
    """Return the source of a module of ``.build`` with the value of a constant that is ``{}``."""
    source, line = (LOCKS / module).read_text("utf-8"), f"{constant} = {value!r}"
    source, count = re.subn(rf"(?m)^{constant}\b.* = {{}}$", lambda _: line, source)
    if not count:
        raise BuildError(f".build/{module} has no line `{constant} = {{}}` to fill in")
    return source.encode()
