"""Makes copies of the sources with one mutant applied."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from tests.mutants.mutant import Mutant

ROOT = Path(__file__).resolve().parent.parent.parent
PACKAGE = "anchor"
PARTS = (PACKAGE, "tests")


class Outdated(Exception):  # noqa: N818 - describes the mutant
    """The text that a mutant replaces is missing or occurs more than once."""


def mutated(mutant: Mutant, source: str) -> str:
    """Return a file's source with the mutant applied. Raises Outdated."""
    count = source.count(mutant.text)
    if count != 1:
        raise Outdated(
            f"{mutant.name}: {PACKAGE}/{mutant.path} contains the text to replace {count} times, "
            "not once; rewrite the mutant for the current code"
        )
    return source.replace(mutant.text, mutant.replacement)


def copy_sources(target: Path, mutant: Mutant) -> None:
    """Create a runnable copy of the sources with the mutant applied. Raises Outdated.

    For speed, compiled files are included (except those still being written), and all other files
    are hard links where possible; copying takes about a second.
    """
    unwanted = shutil.ignore_patterns("*.pyc.*")
    for part in PARTS:
        shutil.copytree(ROOT / part, target / part, ignore=unwanted, copy_function=_link)
    shutil.copy(ROOT / "pyproject.toml", target)  # for pytest's configuration
    path = target / PACKAGE / mutant.path
    text = mutated(mutant, path.read_text())
    path.unlink()  # it may be a hard link to the original
    path.write_text(text)
    os.utime(path, (0, 0))  # invalidates the compiled file


def _link(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:  # another file system, or one without links
        shutil.copy2(source, target)
