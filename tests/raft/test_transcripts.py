"""Replays the scenarios in ``transcripts/`` and compares their output line by line.

After an intended change, ``ANCHOR_REWRITE_TRANSCRIPTS=1`` regenerates the expected output. Review
the diff like code.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.raft.transcript import play

TRANSCRIPTS = sorted((Path(__file__).parent / "transcripts").glob("*.txt"))


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.stem)
def test_transcript(path: Path) -> None:
    expected = path.read_text()
    actual = play(expected)
    if os.environ.get("ANCHOR_REWRITE_TRANSCRIPTS"):
        path.write_text(actual)
    else:
        assert actual.splitlines() == expected.splitlines()


@pytest.mark.system
@pytest.mark.parametrize("hash_seed", ["1", "2"])
def test_transcripts_are_the_same_in_every_process(hash_seed: str) -> None:
    """Set order differs between processes, and no message may depend on it."""
    script = (
        "from tests.raft.test_transcripts import TRANSCRIPTS\n"
        "from tests.raft.transcript import play\n"
        "for path in TRANSCRIPTS: assert play(path.read_text()) == path.read_text(), path\n"
    )
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    subprocess.run([sys.executable, "-c", script], check=True, env=environment)


def test_transcripts_exist() -> None:
    """An empty directory would pass silently."""
    assert len(TRANSCRIPTS) >= 10
