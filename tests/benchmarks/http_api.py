"""``python -m tests.benchmarks.http_api``: compare HTTP requests for small values with etcd.

wrk and etcd come from the PATH, or else from Debian's packages. Set FILE_UNDER_TEST to
measure a built file instead of the sources. Use a quiet machine: other load distorts the rates and,
to a lesser degree, the ratios.

``--encrypted`` compares a cluster with TLS and tokens against one without, one cluster at a time.
The cost of opening connections is subtracted (``tests.benchmarks.tls_connections`` measures it).
CPU time is the better metric here, because the load generator's own TLS work lowers the rate.

``--against COMMIT`` compares with another version of anchor, in many short runs. With ``--limit 3``
the exit status is 1 if any case needs over 3% more CPU time per request than that version. While
the result is inconclusive, up to four times as many runs are made.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from tests.benchmarks.harness.cases import Case, cases_of
from tests.benchmarks.harness.measuring import Measurement, measure, measure_established
from tests.benchmarks.harness.report import ETCD, PLAIN, Report
from tests.benchmarks.harness.stores import Anchor, Etcd, Store
from tests.support.released.versions import NoHistoryError, sources_of

MAX_RUNS_FACTOR = 4  # multiplies the run count while the comparison with a limit is inconclusive
# With --against, restart the clusters regularly: two clusters of the same code differ by several
# percent for as long as they run.
RUNS_PER_RESTART = 5


def main() -> int:
    """Run the requested cases, alternating between the stores, and print the medians."""
    arguments = parse()
    report = Report(PLAIN if arguments.encrypted else arguments.against or ETCD)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        stores = stores_of(arguments, directory)
        try:
            for store in stores:
                store.start()
            compare(stores, arguments, report)
        finally:
            for store in stores:
                store.stop()
    report.print_goals()
    if arguments.json:
        rows = [row._asdict() for row in report.rows()]
        arguments.json.write_text(json.dumps(rows, indent=1) + "\n")
    regressions = [] if arguments.limit is None else report.regressions(arguments.limit)
    print("".join(f"OVER THE LIMIT: {what}\n" for what in regressions), end="")
    return 1 if regressions else 0


def parse() -> argparse.Namespace:
    """Parse the command line. ``sources`` is set to the code of the version to compare with."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, help="per case: 5, or 25 with --against")
    parser.add_argument("--seconds", type=int, help="per run: 3, or 1 with --against")
    parser.add_argument("--cases", help="goals, published, all, or such as write:64:spread,read:1")
    parser.add_argument("--without-etcd", action="store_true")
    parser.add_argument(
        "--encrypted", action="store_true", help="compare TLS with plaintext connections"
    )
    parser.add_argument("--against", metavar="COMMIT", help="compare with this version, not etcd")
    parser.add_argument("--limit", type=float, metavar="PERCENT", help="see above; with --against")
    parser.add_argument("--json", type=Path, help="write all results to this file")
    arguments = parser.parse_args()
    arguments.cases = arguments.cases or ("encrypted" if arguments.encrypted else "goals")
    runs, seconds = (25, 1) if arguments.against else (5, 3)
    arguments.runs, arguments.seconds = arguments.runs or runs, arguments.seconds or seconds
    if arguments.encrypted and arguments.against:
        parser.error("--encrypted cannot be combined with --against")
    if arguments.limit is not None and not arguments.against:
        parser.error("--limit is for a comparison with another version: give --against too")
    if arguments.against:
        try:
            arguments.sources = sources_of(arguments.against)
        except NoHistoryError as error:
            parser.error(f"--against: {error}")
        arguments.against = arguments.sources.name.removeprefix("anchor-")
    return arguments


def stores_of(arguments: argparse.Namespace, directory: Path) -> list[Store]:
    """Return anchor and the store to compare it with, if there is one."""
    stores: list[Store] = [Anchor(directory / "anchor")]
    if arguments.encrypted:
        stores = [Anchor(directory / "anchor").enable_tls(directory / "certificates")]
        stores.append(Anchor(directory / PLAIN, PLAIN))
        return stores
    if arguments.against:
        stores.append(Anchor(directory / "other", arguments.against, arguments.sources))
    elif not arguments.without_etcd and Etcd.program():
        stores.append(Etcd(directory / "etcd"))
    return stores


def compare(stores: Sequence[Store], arguments: argparse.Namespace, report: Report) -> None:
    """Measure every case on every store, alternating between the stores."""
    cases = cases_of(arguments.cases)
    # Load the keys first, because a miss has a different cost.
    for store in stores:
        store.load(0, max(case.keys for case in cases))
    for case in cases:
        for run in range(MAX_RUNS_FACTOR * arguments.runs):
            if run >= arguments.runs and not is_inconclusive(report, case, arguments.limit):
                break
            if arguments.against and run % RUNS_PER_RESTART == 0:
                for store in stores:
                    store.stop()
                    store.restart_stopped()
                    measure(store, case, arguments.seconds)  # warm the caches
            for store in stores if run % 2 else stores[::-1]:
                report.add_run(case, store.name, run_once(store, stores, case, arguments))
        report.print_case(case)


def run_once(
    store: Store, stores: Sequence[Store], case: Case, arguments: argparse.Namespace
) -> Measurement:
    """Run a case on one store. With ``--encrypted``, stop the other and exclude handshakes."""
    if not arguments.encrypted:
        return measure(store, case, arguments.seconds)
    for each in stores:
        each.stop()
    store.restart_stopped()
    measure(store, case, arguments.seconds)  # warm the caches
    return measure_established(store, case, arguments.seconds)


def is_inconclusive(report: Report, case: Case, limit: float | None) -> bool:
    """Return whether a limit is set and more runs are needed to decide it."""
    return limit is not None and report.is_inconclusive(case, limit)


if __name__ == "__main__":
    sys.exit(main())
