"""Reads the files in a built ``anchor.pyz``."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Iterator
from pathlib import Path


def files_in(pyz: Path | io.BytesIO) -> Iterator[tuple[str, bytes]]:
    """Yield the name and content of each file, with the inner archive replaced by its files."""
    with zipfile.ZipFile(pyz) as archive:
        for name in archive.namelist():
            if name == "packages.zip":
                yield from files_in(io.BytesIO(archive.read(name)))
            else:
                yield name, archive.read(name)
