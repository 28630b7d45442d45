"""Inject faults into real clusters for hours: ``python -m tests.soak --hours 8``.

    python -m tests.soak --faults kill=500,power=100,partition=200,pause=200,disk=50 --clusters 2
    python -m tests.soak --restore-points 100 --minutes 20
    python -m tests.soak --profile heavy --hours 1
    python -m tests.soak --witness all --hours 1

The run ends when the time is up or all requested faults have been injected. Ctrl-C ends it after
the current round. See :mod:`tests.soak` for the workloads and checks, :mod:`tests.soak.heavy` for
the heavy profile, and :mod:`tests.soak.witness` for two nodes and a witness.
"""

from __future__ import annotations

import argparse
import math
import random
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from pathlib import Path

import pytest

from tests.soak.faults.catalog import BY_NAME, KINDS, possible_lanes
from tests.soak.faults.schedule import FaultSchedule, split_counts
from tests.soak.heavy import profile as heavy
from tests.soak.heavy.steps import STEPS
from tests.soak.pacing import slow_down
from tests.soak.runner import Totals, soak
from tests.soak.witness import runner as witness
from tests.soak.witness.storages import STORAGES


def main() -> int:
    """Run the soak test. Return 0 if all requested faults ran and no check failed."""
    arguments = parse_arguments()
    if arguments.directory:
        arguments.directory.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="soak-", dir=arguments.directory))
    print(f"seed {arguments.seed}; evidence of failures will be kept in {directory}", flush=True)
    seconds = arguments.hours * 3600 if arguments.minutes is None else arguments.minutes * 60
    if arguments.profile == "heavy":
        return heavy.main(directory, arguments.seed, seconds, arguments.steps)
    if arguments.pause:
        slow_down(pytest.MonkeyPatch(), arguments.pause)
    for fault in BY_NAME.values():
        if (reason := fault.kind.unavailable_reason()) is not None:
            print(f"skipped: {fault.name}: {reason}", flush=True)
    if arguments.witness:
        return soak_pairs(directory, arguments, seconds)
    wanted = arguments.faults and without_impossible(arguments.faults)
    schedules = [
        FaultSchedule(counts, seconds, f"{arguments.seed}/{number}")
        for number, counts in enumerate(split_counts(wanted, arguments.clusters))
    ]
    stop_on_signal(schedules)
    began = time.monotonic()
    results = [Totals() for _ in schedules]
    # The names also seed the clients' random choices.
    names = [f"s{arguments.seed}c{number}" for number in range(1, len(schedules) + 1)]
    threads = [
        threading.Thread(target=run, args=(name, directory, arguments, schedule, totals))
        for name, schedule, totals in zip(names, schedules, results, strict=True)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return report(results, arguments.faults, time.monotonic() - began, directory)


def soak_pairs(directory: Path, arguments: argparse.Namespace, seconds: float) -> int:
    """Give each requested kind of witness an equal share of the time, one after another."""
    kinds = list(STORAGES) if arguments.witness == "all" else [arguments.witness]
    began, results, schedules = time.monotonic(), [], []
    stopped = stop_on_signal(schedules)
    for kind in kinds:
        if stopped.is_set():
            break
        name = f"s{arguments.seed}{kind}"
        schedules.append(FaultSchedule(None, seconds / len(kinds), name))
        results.append(Totals())
        try:
            witness.soak(name, directory / name, kind, schedules[-1], results[-1])
        except Exception, pytest.fail.Exception:  # noqa: BLE001 - the other kinds still run
            traceback.print_exc()
            results[-1].failures += 1
    return report(results, None, time.monotonic() - began, directory)


def stop_on_signal(schedules: list[FaultSchedule]) -> threading.Event:
    """Make SIGINT and SIGTERM stop the schedules and set the returned event."""
    stopped = threading.Event()

    def stop(*_: object) -> None:
        print("stopping after the current round", flush=True)
        stopped.set()
        for schedule in schedules:
            schedule.stop()

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    return stopped


def parse_arguments() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.soak",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--profile", choices=("faults", "heavy"), default="faults")
    duration = parser.add_mutually_exclusive_group()
    duration.add_argument("--hours", type=float, default=math.inf)
    duration.add_argument("--minutes", type=float)
    parser.add_argument(
        "--steps",
        nargs="+",
        choices=STEPS,
        default=list(STEPS),
        metavar="STEP",
        help=f"run only these steps of the heavy profile: {', '.join(STEPS)}",
    )
    parser.add_argument(
        "--faults",
        type=parse_fault_counts,
        help=f"KIND=COUNT,... with the kinds {', '.join(KINDS)}",
    )
    parser.add_argument("--clusters", type=int, default=1, help="number of concurrent clusters")
    parser.add_argument("--nodes", type=int, default=3, help="nodes per cluster")
    parser.add_argument(
        "--restore-points",
        type=int,
        default=0,
        metavar="N",
        help="back up continuously, and compare each cluster with its archive at N random points",
    )
    parser.add_argument(
        "--witness",
        choices=(*STORAGES, "all"),
        help="run two nodes with this kind of witness; all divides the time among the kinds",
    )
    parser.add_argument(
        "--pause",
        type=float,
        metavar="SECONDS",
        help="a client's pause between operations; 0.1 leaves most of a core to other programs",
    )
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    parser.add_argument("--directory", type=Path, help="where to keep evidence of failures")
    arguments = parser.parse_args()
    is_heavy = arguments.profile == "heavy"
    if (is_heavy or arguments.witness) and (
        arguments.faults
        or arguments.restore_points
        or arguments.clusters != 1
        or arguments.nodes != 3
    ):
        mode = "the heavy profile" if is_heavy else "--witness"
        parser.error(f"{mode} takes no --faults, --restore-points, --clusters or --nodes")
    if is_heavy and (arguments.witness or arguments.pause):
        parser.error("the heavy profile takes no --witness or --pause")
    if arguments.witness == "all" and arguments.minutes is None and arguments.hours == math.inf:
        parser.error("--witness all needs --hours or --minutes")
    return arguments


def parse_fault_counts(text: str) -> dict[str, int]:
    """Parse ``kill=500,power=100``."""
    wanted = {}
    for part in text.split(","):
        kind, _, number = part.partition("=")
        if kind not in KINDS or not number.isdecimal():
            raise argparse.ArgumentTypeError(f"{part!r} is not KIND=NUMBER")
        wanted[kind] = int(number)
    return wanted


def without_impossible(wanted: dict[str, int]) -> dict[str, int]:
    """Drop the kinds of faults that this system cannot inject."""
    possible = {fault.kind.name for lane in possible_lanes() for fault in lane}
    return {kind: count for kind, count in wanted.items() if kind in possible}


def run(
    name: str,
    directory: Path,
    arguments: argparse.Namespace,
    schedule: FaultSchedule,
    totals: Totals,
) -> None:
    """Run clusters one after another, and count any exception as a failure."""
    try:
        points = arguments.restore_points
        soak(name, directory / name, arguments.nodes, schedule, totals, restore_points=points)
    except Exception:  # noqa: BLE001 - an exception in a thread would go unnoticed
        traceback.print_exc()
        totals.failures += 1


def report(
    results: list[Totals], wanted: dict[str, int] | None, seconds: float, directory: Path
) -> int:
    """Print the totals and return the exit code."""
    injected = sum((each.injected for each in results), Counter[str]())
    kinds = sum((each.kinds for each in results), Counter[str]())
    for name, count in injected.items():
        print(f"{count:6} {name}")
    print(
        f"{seconds / 60:.1f} minutes, {sum(each.rounds for each in results)} rounds: {dict(kinds)}"
    )
    print(
        f"{sum(each.operations for each in results)} operations checked, "
        f"{sum(each.etcd_operations for each in results)} through the etcd API, "
        f"{sum(each.asyncio_operations for each in results)} through the asyncio client, "
        f"{sum(each.acknowledged for each in results)} acknowledged writes"
    )
    print(
        f"{sum(each.acquisitions for each in results)} lock acquisitions, "
        f"{sum(each.fenced_writes for each in results)} stale writes fenced off"
    )
    if restores := sum(each.restores for each in results):
        print(f"{restores} points restored from the archive and compared")
    violations, failures = (
        sum(each.violations for each in results),
        sum(each.failures for each in results),
    )
    print(f"violations: {violations}; other failures: {failures}")
    missing = Counter(wanted) - kinds
    if missing:
        print(f"faults not injected: {dict(missing)}")
    if violations or failures:
        print(f"see {directory}")
        return 1
    shutil.rmtree(directory)
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
