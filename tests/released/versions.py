"""The released versions that later ones have to be good for, and how to get at their sources."""

from __future__ import annotations

import io
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.unpacking import unpack

ROOT = Path(__file__).resolve().parent.parent.parent
CACHE = ROOT / ".cache"


class Released(NamedTuple):
    """The last commit of a format, of data or of what members say to each other."""

    commit: str
    protocol: int  # the newest that it speaks

    def __str__(self) -> str:
        return self.commit[:7]


RELEASED = (
    Released("ada5cf324aefb75b504d42c6e78f9933180a37a5", protocol=3),
    Released("48be48a2d0c67b3bc6852571734b7bb6b4627cd8", protocol=4),
)


class NoHistoryError(Exception):
    """A commit cannot be had here; one line says why, and what to do."""


def sources_of(commit: str) -> Path:
    """Give the directory with the package ``anchor`` of a commit, made if it is not there yet."""
    try:
        whole = _git("rev-parse", "--verify", f"{commit}^{{commit}}").decode().strip()
        directory = CACHE / f"anchor-{whole[:12]}"
        if not directory.exists():
            _unpack(_git("archive", "--format=tar", whole, "anchor"), directory)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        said = getattr(error, "stderr", b"").decode(errors="replace").strip() or str(error)
        raise NoHistoryError(
            f"there is no version {commit[:12]} here ({said.splitlines()[0]}); it comes from the "
            "history: take a whole clone, or `git fetch --unshallow`"
        ) from None
    return directory


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=True).stdout


def _unpack(packed: bytes, directory: Path) -> None:
    """Have it there whole or not at all; others may be at it too."""
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as temporary:
        unpacked = Path(temporary) / "unpacked"
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            unpack(archive, unpacked)
        try:
            unpacked.rename(directory)
        except OSError:
            if not directory.exists():  # else somebody was faster
                raise
