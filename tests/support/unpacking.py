"""Extracts tar archives on any supported Python; extraction filters need 3.11.4."""

from __future__ import annotations

import tarfile
from pathlib import Path


def unpack(archive: tarfile.TarFile, directory: Path) -> None:
    """Extract the whole archive into a directory."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(directory)  # noqa: S202 - the tests created it
