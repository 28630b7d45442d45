"""``TEST_SCALE`` multiplies the examples, seeds and rounds of the random tests.

The default is 1. Only ``python3 -m tests`` without arguments lowers it, so a test of the default
tier must also pass at ``REDUCED_SCALE``.
"""

import os

REDUCED_SCALE = 0.1


def scaled(rounds: int) -> int:
    """Return the number of rounds to run, which is at least one."""
    return max(1, round(rounds * float(os.environ.get("TEST_SCALE", "1"))))
