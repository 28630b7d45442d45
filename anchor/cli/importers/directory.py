"""Converts a directory to JSON lines: one key for each file, named by its relative path."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from anchor.cli.importers.text import ImportFormatError, binary_line
from anchor.settings import MAX_VALUE_BYTES_LIMIT
from anchor.system.text import printable

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from anchor.cli.importers.text import Findings


def convert_directory(root: Path, findings: Findings) -> Iterator[bytes]:
    """Yield one line for each file, with its exact bytes. Raises ImportFormatError or OSError."""
    for path in _files(root, root, (root.resolve(),), findings):
        with path.open("rb") as file:
            value = file.read(MAX_VALUE_BYTES_LIMIT + 1)
        if len(value) > MAX_VALUE_BYTES_LIMIT:
            raise ImportFormatError(f"{path} exceeds the maximum size of a value, 3 MiB")
        yield binary_line(os.fsencode(path.relative_to(root)), value)


def _files(
    root: Path, directory: Path, ancestors: tuple[Path, ...], findings: Findings
) -> Iterator[Path]:
    """Yield the files in order. ``ancestors`` are the real paths from the root on."""
    for path in sorted(directory.iterdir()):
        if path.name == ".git":
            continue
        real = type(path)(os.path.realpath(path))
        reason = ""
        if not real.is_relative_to(ancestors[0]) or ".git" in real.relative_to(ancestors[0]).parts:
            reason = "it is a link out of the directory"
        elif real in ancestors:
            reason = "it is a link to a directory that contains it"
        elif path.is_dir():
            yield from _files(root, path, (*ancestors, real), findings)
        elif path.is_file():
            yield path
        else:
            reason = "it is not a regular file"
        if reason:
            findings.skipped_paths.add(os.fsencode(path.relative_to(root)))
            findings.warn(f"{printable(str(path), 200)} was skipped: {reason}")
