"""``python -m tests.benchmarks.counts``: count the work of each request, without noise.

etcd's Go client sends the workloads of tests.benchmarks to three real members, in waves of one
request from each client. The processes run in turns and in virtual time, so the machine may be
busy. The counts are those of the three event loops together: Python's bytecodes, calls of Python
and C functions, and system calls. This needs root and a C compiler.

The counts omit the work inside C functions and on other threads, such as RocksDB's. Confirm a gain
by CPU time, with `python -m tests.benchmarks NAME --against COMMIT`.
"""

from __future__ import annotations

import argparse
import signal
import sys
from collections import Counter

from tests.benchmarks.comparison.client import LoadError
from tests.benchmarks.comparison.clusters import Anchor
from tests.benchmarks.comparison.workloads import ROWS, Workload
from tests.benchmarks.counts.measuring import UNITS, Counts, count
from tests.support.programs.debian import NotFoundError
from tests.support.released.versions import NoHistoryError, sources_of

# The other rows have clients in the background, which follow the real clock.
NAMES = [name for name, row in ROWS.items() if not row.changes and row.kind != "mixed"]
DEFAULT_NAMES = "put-1", "txn", "lock"
MAX_KEYS = 1000
MIN_REQUESTS, MIN_WAVES = 900, 90
MIN_LISTED_SHARE = 0.001


def main() -> None:
    """Count and print the requested workloads."""
    arguments = parse()
    stores = [version(arguments.commit)]
    if arguments.against:
        stores.append(version(arguments.against))
    for name in arguments.names:
        workload = in_waves(ROWS[name], arguments.waves)
        results = [count(store, workload) for store in stores]
        title = f"{name}: {workload.title}; clients: {workload.clients}"
        print(*(f"{store.name:>10}" for store in stores), " " * 8, title)
        for unit in UNITS:
            print(line(unit, [counts[unit].total() for counts in results]), flush=True)
            if arguments.by:
                print(*details(results, unit, arguments.by), sep="\n")


def parse() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(
        "python -m tests.benchmarks.counts",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    choices = ", ".join(NAMES)
    default = ", ".join(DEFAULT_NAMES)
    add("names", nargs="*", default=DEFAULT_NAMES, metavar="NAME", help=f"{choices} ({default})")
    add("--commit", help="count this version instead of the working tree")
    add("--against", metavar="COMMIT", help="compare with this version")
    add("--by", choices=("module", "function"), help="list where the work is done")
    add("--waves", type=int, metavar="N", help="fewer waves are faster, but vary more")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.names) - set(NAMES):
        parser.error(f"cannot count {min(unknown)!r}; choose from {choices}")
    if arguments.waves is not None and arguments.waves <= 0:
        parser.error(f"--waves must be positive, not {arguments.waves}")
    return arguments


def version(commit: str | None) -> Anchor:
    """Return anchor at this commit, or in the working tree."""
    return Anchor(commit, sources_of(commit)) if commit else Anchor()


def in_waves(workload: Workload, waves: int | None) -> Workload:
    """Return the workload with a fixed number of requests."""
    waves = waves or max(MIN_WAVES, MIN_REQUESTS // workload.clients)
    return workload._replace(keys=MAX_KEYS, waves=waves).bounded()


def details(results: list[Counts], unit: str, by: str) -> list[str]:
    """Return a line for each module or function that has a share of the work, the largest first."""
    groups = [Counter[str]() for _ in results]
    for group, counts in zip(groups, results, strict=True):
        for name, number in counts[unit].items():
            group[name.partition(":")[0] if by == "module" else name] += number
    together = sum(groups, Counter())
    return [
        line(f"  {name}", [group[name] for group in groups])
        for name, number in together.most_common()
        if number >= MIN_LISTED_SHARE * together.total()
    ]


def line(name: str, numbers: list[float]) -> str:
    """Format the count of each version, and the change from the second one to the first."""
    change = f"{numbers[0] / numbers[1] - 1:+.1%}" if any(numbers[1:]) else ""
    return " ".join([*(f"{number:10,.2f}" for number in numbers), f"{change:>8}", name])


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the members are stopped
    try:
        main()
    except (LoadError, NoHistoryError, NotFoundError) as error:
        sys.exit(str(error))
