"""Runs a range of seeds, and prints the events of those that fail."""

import argparse
import sys
import tempfile
from collections import Counter
from pathlib import Path

from tests.backup.continuous.model.run import run_seed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", default="0:100", metavar="FIRST:END")
    seeds = range(*map(int, parser.parse_args().seeds.split(":")))
    counts, failed = Counter(), []
    for seed in seeds:
        with tempfile.TemporaryDirectory(prefix="anchor-model-") as directory:
            try:
                counts += run_seed(seed, Path(directory))
            except Exception as error:  # noqa: BLE001 - the other seeds are still of interest
                failed.append(seed)
                print(f"seed {seed}: {error!r}", *error.__notes__, sep="\n", flush=True)
    print(f"{len(seeds) - len(failed)} seeds passed; failed: {failed}; {dict(counts)}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
