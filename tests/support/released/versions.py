"""The releases, whose data this version must open, and access to their sources."""

from __future__ import annotations

import io
import subprocess
import tarfile
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]
CACHE = ROOT / ".cache"


class Released(NamedTuple):
    """A release, named by its version."""

    version: str  # with a suffix if several releases have the same number
    commit: str  # its last one
    protocol: int  # the newest protocol that it supports

    def __str__(self) -> str:
        return self.version


RELEASED = (
    Released("0.1.0-protocol3", "ada5cf324aefb75b504d42c6e78f9933180a37a5", protocol=3),
    Released("0.1.0-protocol4", "48be48a2d0c67b3bc6852571734b7bb6b4627cd8", protocol=4),
    Released("0.3.0", "bc17e58ebe49bb6a26ccd4907416e2dbe10e597e", protocol=5),
    Released("0.4.0", "6a110e139b4e8f77ad1411a663dafff25f11fabf", protocol=6),
    Released("0.5.0", "1d8676c1cb69b2a4c64553ac8d48368050327905", protocol=7),
    Released("0.6.0", "dd3d6eec14af478a760b436dc608fcc1dcf212bc", protocol=7),
    Released("0.7.0", "38e4eb3fb513bd4fc9db86281b53af9e4371f61d", protocol=7),
    Released("0.8.0", "90258d8c33baf255e5d59c3952ab802f3fa35332", protocol=7),
    Released("0.9.0", "4ddc9c23085f588a48f921215909b163f8f04a19", protocol=7),
    Released("0.10.0", "60255fc6b4b30827ad949dfda7b02f611d554ee4", protocol=7),
    Released("0.11.0", "1102a751a34323964ef86a5162d72df7beec211b", protocol=7),
    Released("0.12.0", "93871cb017879b550d5878f82237a0ff54e15150", protocol=7),
)
LAST = RELEASED[-1]
"""The only release whose programs and nodes must work beside this version."""
OLDER_PROTOCOLS = tuple(each for each in RELEASED if each.protocol < LAST.protocol)
"""The releases whose clusters cannot have a member of this version."""
SINCE_PROTOCOL_5 = RELEASED[2:]
"""The releases with archives and a witness."""
PROTOCOL_6 = RELEASED[3]
"""The last release without erasure, blob files, expiring tokens and a strict session limit."""
VERSION_0_5 = RELEASED[4]
"""The last release that copied the values of a range deletion into one record."""
VERSION_0_6 = RELEASED[5]
"""The last release without the skip index and without a limit on nested transactions."""
VERSION_0_7 = RELEASED[6]
"""The first release with the skip index and with probation records."""
VERSION_0_8 = RELEASED[7]
"""The first release with immediate elections."""
VERSION_0_9 = RELEASED[8]
"""The last release that did not record which users a restore had dropped."""


def since(version: str) -> tuple[Released, ...]:
    """Return this release and all later ones."""
    return RELEASED[[each.version for each in RELEASED].index(version) :]


class NoHistoryError(Exception):
    """A commit is not in this checkout. The message says why and what to do."""


def sources_of(commit: str) -> Path:
    """Return a directory with the commit's ``anchor`` package, extracting it if necessary."""
    try:
        full_hash = _git("rev-parse", "--verify", f"{commit}^{{commit}}").decode().strip()
        directory = CACHE / f"anchor-{full_hash[:12]}"
        if not directory.exists():
            paths = "anchor", "examples"  # the package has symbolic links to examples
            _unpack(_git("archive", "--format=tar", full_hash, *paths), directory)
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        reason = getattr(error, "stderr", b"").decode(errors="replace").strip() or str(error)
        raise NoHistoryError(
            f"commit {commit[:12]} is not available ({reason.splitlines()[0]}); it comes from the "
            "Git history: use a full clone, or run `git fetch --unshallow`"
        ) from None
    return directory


def _git(*arguments: str) -> bytes:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=True).stdout


def _unpack(packed: bytes, directory: Path) -> None:
    """Extract atomically, because parallel tests may extract the same commit."""
    CACHE.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=CACHE) as temporary:
        unpacked = Path(temporary) / "unpacked"
        with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
            archive.extractall(unpacked, filter="data")
        try:
            unpacked.rename(directory)
        except OSError:
            if not directory.exists():  # otherwise another process finished first
                raise
