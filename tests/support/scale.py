"""``TEST_SCALE=10`` gives the randomized tests that use this module ten times as many rounds."""

from __future__ import annotations

import os


def scaled(rounds: int) -> int:
    return rounds * int(os.environ.get("TEST_SCALE", "1"))
