"""``python -m tests.benchmarks``: anchor and etcd in turn, the same load, and the ratios.

Needs wrk. Where there is neither etcd nor Debian's package of it, only our own figures are printed.
Set FILE_UNDER_TEST to measure a built file instead of the sources. What the machine does beside it
blurs the rates, and less so the ratios: give it a quiet one.

``--etcd-api`` has etcd's own client for Go ask both, over gRPC. Each client has a connection.

``--encrypted`` compares nodes that encrypt and judge tokens with such that do neither, on
connections that stay open: what it takes to open them is taken off (``measuring.measure_open``;
``tests.benchmarks.crowd`` measures that). Each cluster runs alone. Processor time says more than
the rate, which has the load's own encryption in it where all share the machine.

``--distance 200ms`` lays lines of that length (there and back) between the members, and has clients
that pause between their requests, each as it likes. They count latency, in round trips.

``--against COMMIT`` compares with another version of anchor instead, in short runs, since few
percent matter there. With ``--limit 3`` the exit status is 1 if in any case a request costs over
3 % more processor time than with that version: what others do on the machine touches that least.
Where it does all the same, there are up to four times as many runs, until it is clear.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

from tests.benchmarks import moments
from tests.benchmarks.cases import cases_of, without_etcd
from tests.benchmarks.chart import draw
from tests.benchmarks.distance import links
from tests.benchmarks.measuring import measure, measure_open, resident_mebibytes
from tests.benchmarks.report import ETCD, PLAIN, Report
from tests.benchmarks.stores import Anchor, Etcd, Store
from tests.benchmarks.tracing import trace
from tests.benchmarks.wrk import milliseconds
from tests.released.versions import NoHistoryError, sources_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.benchmarks.cases import Case
    from tests.benchmarks.measuring import Measured

MORE_RUNS = 4  # times as many, where a limit is close
# With --against. Two clusters of the same code differ by several percent as long as they live.
RUNS_A_LIFE = 5


def main() -> int:
    """Run what is asked for, alternating, and print the medians as they come."""
    arguments = parse()
    if arguments.trace:
        trace()
        return 0
    if shutil.which("wrk") is None:
        print("wrk is not installed")
        return 1
    report = Report(PLAIN if arguments.encrypted else arguments.against or ETCD)
    with tempfile.TemporaryDirectory() as name, links(arguments.distance) as link_to:
        directory = Path(name)
        stores = stores_of(arguments, directory)
        try:
            for store in stores if arguments.distance else ():
                store.place_apart(arguments.distance, link_to)
            for store in stores:
                store.start()
            compare(stores, arguments, report)
        finally:
            for store in stores:
                store.stop()
    report.say_goals()
    if arguments.json:
        arguments.json.write_text(json.dumps(report.as_json(), indent=1) + "\n")
    if arguments.chart:
        arguments.chart.write_text(draw(report))
    dearer = [] if arguments.limit is None else report.dearer(arguments.limit)
    print("".join(f"OVER THE LIMIT: {what}\n" for what in dearer), end="")
    return 1 if dearer else 0


def parse() -> argparse.Namespace:
    """Read the command line; ``sources`` are those of the version to compare with."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, help="of each case: 5, or 25 with --against")
    parser.add_argument("--seconds", type=int, help="of each run: 3, or 1 with --against")
    parser.add_argument("--cases", help="goals, all, none, or such as write:64:spread,read:1")
    parser.add_argument("--etcd-api", dest="cases", action="store_const", const="etcd-api")
    parser.add_argument("--moments", action="store_true", help="failover, a million keys…")
    parser.add_argument("--distance", type=_whole_ms, default=0, metavar="TIME", help="see above")
    parser.add_argument("--without-etcd", action="store_true")
    parser.add_argument("--trace", action="store_true", help="draw where the time of a write goes")
    parser.add_argument(
        "--encrypted", action="store_true", help="compare encrypted connections with plain ones"
    )
    parser.add_argument("--against", metavar="COMMIT", help="compare with this version, not etcd")
    parser.add_argument("--limit", type=float, metavar="PERCENT", help="see above; with --against")
    parser.add_argument("--json", type=Path, help="write all figures to this file")
    parser.add_argument("--chart", type=Path, help="draw the ratios into this SVG file")
    arguments = parser.parse_args()
    usual = "apart" if arguments.distance else "goals"
    arguments.cases = arguments.cases or ("encrypted" if arguments.encrypted else usual)
    runs, seconds = (25, 1) if arguments.against else (5, 3)
    if arguments.distance:
        runs, seconds = 1, 10  # what each waits for hardly differs
    arguments.runs, arguments.seconds = arguments.runs or runs, arguments.seconds or seconds
    if arguments.chart and arguments.against:
        parser.error("--chart draws a comparison with etcd: leave out --against")
    if arguments.encrypted and (arguments.against or arguments.moments):
        parser.error("--encrypted compares requests of this version: leave out the rest")
    if arguments.limit is not None and not arguments.against:
        parser.error("--limit is for a comparison with another version: give --against too")
    if arguments.against:
        try:
            arguments.sources = sources_of(arguments.against)
        except NoHistoryError as error:
            parser.error(f"--against: {error}")
        arguments.against = arguments.sources.name.removeprefix("anchor-")
    return arguments


def _whole_ms(text: str) -> int:
    return round(milliseconds(text))


def stores_of(arguments: argparse.Namespace, directory: Path) -> list[Store]:
    """Give ours, and what it is compared with, if there is anything."""
    stores: list[Store] = [Anchor(directory / "anchor")]
    if arguments.encrypted:
        stores = [Anchor(directory / "anchor").encrypt(directory / "certificates")]
        stores.append(Anchor(directory / PLAIN, PLAIN))
        return stores
    if arguments.against:
        stores.append(Anchor(directory / "other", arguments.against, arguments.sources))
    elif not arguments.without_etcd and Etcd.program():
        stores.append(Etcd(directory / "etcd"))
    return stores


def cases_for(stores: Sequence[Store], name: str) -> tuple[Case, ...]:
    """Give the cases of this name that are worth measuring on these stores."""
    cases, has_etcd = cases_of(name), any(isinstance(store, Etcd) for store in stores)
    return without_etcd(cases) if name == "goals" and not has_etcd else cases


def compare(stores: Sequence[Store], arguments: argparse.Namespace, report: Report) -> None:
    """Measure all cases on all stores in turn."""
    for store in stores:
        report.add(
            "MiB when idle", store.name, median(map(resident_mebibytes, store.node_processes()))
        )
    cases = cases_for(stores, arguments.cases)
    # Reads find what they ask for: a miss costs something else.
    for store in stores if cases else ():
        store.load(0, max(case.keys for case in cases))
    for case in cases:
        for run in range(MORE_RUNS * arguments.runs):
            if run >= arguments.runs and not is_open(report, case, arguments.limit):
                break
            if arguments.against and run % RUNS_A_LIFE == 0:
                for store in stores:
                    store.stop()
                    store.start_again()
                    measure(store, case, arguments.seconds)  # it has to read its disk first
            for store in stores if run % 2 else stores[::-1]:
                report.measured(case, store.name, run_once(store, stores, case, arguments))
        report.say_case(case)
    if arguments.moments:
        measure_moments(stores, arguments.runs, report)
    report.say_moments()


def run_once(
    store: Store, stores: Sequence[Store], case: Case, arguments: argparse.Namespace
) -> Measured:
    """Run a case on one store; with ``--encrypted`` alone, on connections that are open."""
    if not arguments.encrypted:
        return measure(store, case, arguments.seconds)
    for each in stores:
        each.stop()
    store.start_again()
    measure(store, case, arguments.seconds)  # it has to read its disk first
    return measure_open(store, case, arguments.seconds)


def is_open(report: Report, case: Case, limit: float | None) -> bool:
    """Whether there is a limit, and more runs may tell on which side of it we are."""
    return limit is not None and report.is_open(case, limit)


def measure_moments(stores: Sequence[Store], runs: int, report: Report) -> None:
    """Look what they do when nobody asks, kill leaders, then load a million keys."""
    for store in stores:
        report.add("% of a processor when idle", store.name, moments.idle_percent(store))
    for _ in range(runs):
        for store in stores:
            seconds = moments.failover_seconds(store)
            report.add("s until a write after kill -9 of the leader", store.name, seconds)
    for store in stores:
        for what, figure in moments.load_many(store).items():
            report.add(what, store.name, figure)
        report.add("s to restart with them", store.name, moments.restart_seconds(store))


if __name__ == "__main__":
    sys.exit(main())
