"""Runs seeds of the test of random states, and exits with 1 if any fails."""

import argparse
import sys
import tempfile
import time
import traceback
from itertools import count
from pathlib import Path

from tests.random_states.scenario import run


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.random_states", description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed (default 0)")
    parser.add_argument("--minutes", type=float, default=0, help="start more seeds for this long")
    parser.add_argument("--rounds", type=int, default=7, help="per seed; at least 2 (default 7)")
    options = parser.parse_args()
    deadline, failed = time.monotonic() + 60 * options.minutes, []
    for seed in count(options.seed):
        with tempfile.TemporaryDirectory(prefix="anchor-states-") as directory:
            try:
                requests = run(seed, Path(directory), options.rounds)
                print(f"seed {seed}: passed with {requests} successful requests", flush=True)
            except AssertionError:
                failed.append(seed)
                print(f"seed {seed}: failed\n{traceback.format_exc()}", flush=True)
        if time.monotonic() >= deadline:
            break
    print(f"failed seeds: {failed or 'none'}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
