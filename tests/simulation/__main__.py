"""``python -m tests.simulation --seeds 0:1000``: run random simulations on all cores.

A failing seed is shrunk and reported with the command that replays it.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
from collections import Counter
from collections.abc import Sequence
from functools import partial
from zlib import crc32

from tests.simulation.report.shrinking import Reduction
from tests.simulation.runner import run_in_parallel, run_seeds

MAX_FAILURES = 5  # the run stops after this many failures


def parse_arguments(argv: Sequence[str] | None = None) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.simulation",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seeds", default="0:200", help="FROM:TO, excluding TO")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1)
    parser.add_argument(
        "--witness", action="store_true", help="simulate two or four voters with a witness"
    )
    parser.add_argument("--checksums", action="store_true", help="print each run's checksum")
    parser.add_argument(
        "--brief", action="store_true", help="print only failing seeds and their violations"
    )
    reductions = parser.add_argument_group("options that reduce the generated plan")
    reductions.add_argument(
        "--only", metavar="INDEXES", help="inject only these faults: 3,5 or none"
    )
    reductions.add_argument("--clients", type=int)
    reductions.add_argument("--keys", type=int)
    reductions.add_argument("--trouble-ms", type=float, help="heal all faults after this time")
    reductions.add_argument("--calm", action="store_true", help="disable packet loss and delay")
    reductions.add_argument("--steady", action="store_true", help="disable clock drift")
    return parser.parse_args(argv)


def reduction_of(arguments: argparse.Namespace) -> Reduction:
    """Return the plan reduction that the command line specifies."""
    only = None
    if arguments.only is not None:
        only = tuple(int(index) for index in arguments.only.split(",") if index != "none")
    return Reduction(
        only,
        arguments.clients,
        arguments.keys,
        arguments.calm,
        arguments.steady,
        arguments.trouble_ms,
    )


def main() -> int:
    """Run the requested seeds and print event counts."""
    arguments = parse_arguments()
    # Treat SIGTERM like Ctrl-C, so that the worker processes are stopped too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    seeds = range(*map(int, arguments.seeds.split(":")))
    run = partial(
        run_seeds,
        reduction=reduction_of(arguments),
        brief=arguments.brief,
        witness=arguments.witness,
    )
    counts: Counter[str] = Counter()
    simulated_ms = cpu_seconds = 0.0
    done = failed = checksum = 0
    for result in run_in_parallel(run, seeds, arguments.jobs):
        done += len(result.checksums)
        counts += result.counts
        simulated_ms += result.simulated_ms
        cpu_seconds += result.cpu_seconds
        checksum = crc32(repr(result.checksums).encode(), checksum)
        failed += len(result.failures)
        print(*(f"{failure}\n" for failure in result.failures), sep="\n", end="", flush=True)
        if arguments.checksums:
            print("\n".join(f"{seed} {sum_:08x}" for seed, sum_ in result.checksums.items()))
        if failed >= MAX_FAILURES:
            break
    print(", ".join(f"{event} {count}" for event, count in sorted(counts.items())))
    print(
        f"{done} seeds, {failed} failed; {simulated_ms / 1000:.0f} simulated seconds, "
        f"{simulated_ms / 1000 / max(cpu_seconds, 0.001):.0f} per CPU second; "
        f"overall checksum: {checksum:08x}"
    )
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("interrupted")
