"""Break real clusters for hours: ``python -m tests.soak --hours 8``.

    python -m tests.soak --faults kill=500,power=100,partition=200,pause=200,disk=50 --clusters 2
    python -m tests.soak --profile heavy --hours 1

It ends when the time is up, or when each fault has happened as often as asked for; Ctrl-C ends it
after the present round. See :mod:`tests.soak` for what is done and what is looked at, and
:mod:`tests.soak.heavy` for the heavy profile.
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

from tests.soak.agenda import Agenda, shares
from tests.soak.clusters import Totals, soak
from tests.soak.faults import BY_NAME, KINDS, possible_lanes
from tests.soak.heavy import profile as heavy
from tests.soak.heavy.steps import STEPS


def main() -> int:
    """Do what was asked for; 0 if nothing was wrong and nothing left out."""
    arguments = parse()
    if arguments.directory:
        arguments.directory.mkdir(parents=True, exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix="soak-", dir=arguments.directory))
    print(f"seed {arguments.seed}; what goes wrong will be in {directory}", flush=True)
    seconds = arguments.hours * 3600 if arguments.minutes is None else arguments.minutes * 60
    if arguments.profile == "heavy":
        return heavy.main(directory, arguments.seed, seconds, arguments.steps)
    wanted = arguments.faults and without_impossible(arguments.faults)
    agendas = [
        Agenda(share, seconds, f"{arguments.seed}/{number}")
        for number, share in enumerate(shares(wanted, arguments.clusters))
    ]

    def stop(*_: object) -> None:
        print("ends after this round, as it was told to", flush=True)
        for agenda in agendas:
            agenda.stop()

    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, stop)
    for fault in BY_NAME.values():
        if (why := fault.kind.obstacle()) is not None:
            print(f"left out: {fault.name}: {why}", flush=True)
    began = time.monotonic()
    results = [Totals() for _ in agendas]
    # The names are the seeds of what clients do.
    names = [f"s{arguments.seed}c{number}" for number in range(1, len(agendas) + 1)]
    threads = [
        threading.Thread(target=run, args=(name, directory, arguments.nodes, agenda, totals))
        for name, agenda, totals in zip(names, agendas, results, strict=True)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return report(results, arguments.faults, time.monotonic() - began, directory)


def parse() -> argparse.Namespace:
    """Read the command line."""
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
        help=f"of the heavy profile, only these: {', '.join(STEPS)}",
    )
    parser.add_argument("--faults", type=numbers_of, help=f"how many of {', '.join(KINDS)}")
    parser.add_argument("--clusters", type=int, default=1, help="at the same time")
    parser.add_argument("--nodes", type=int, default=3, help="of each cluster")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(10**6))
    parser.add_argument("--directory", type=Path, help="where to keep what went wrong")
    arguments = parser.parse_args()
    if arguments.profile == "heavy" and (
        arguments.faults or arguments.clusters != 1 or arguments.nodes != 3
    ):
        parser.error("the heavy profile runs one cluster of three nodes, and takes no --faults")
    return arguments


def numbers_of(text: str) -> dict[str, int]:
    """Read ``kill=500,power=100``."""
    wanted = {}
    for part in text.split(","):
        kind, _, number = part.partition("=")
        if kind not in KINDS or not number.isdecimal():
            raise argparse.ArgumentTypeError(f"{part!r} is not KIND=NUMBER")
        wanted[kind] = int(number)
    return wanted


def without_impossible(wanted: dict[str, int]) -> dict[str, int]:
    """Leave out the kinds of which no fault can happen here."""
    possible = {fault.kind.name for lane in possible_lanes() for fault in lane}
    return {kind: count for kind, count in wanted.items() if kind in possible}


def run(name: str, directory: Path, nodes: int, agenda: Agenda, totals: Totals) -> None:
    """Soak one cluster after the other; what ends it is something wrong."""
    try:
        soak(name, directory / name, nodes, agenda, totals)
    except Exception:  # noqa: BLE001 - in a thread of its own it would be overlooked
        traceback.print_exc()
        totals.wrong += 1


def report(
    results: list[Totals], wanted: dict[str, int] | None, seconds: float, directory: Path
) -> int:
    """Print the figures; 0 if all is well."""
    struck = sum((each.struck for each in results), Counter[str]())
    kinds = sum((each.kinds for each in results), Counter[str]())
    for name, count in struck.items():
        print(f"{count:6} {name}")
    print(
        f"{seconds / 60:.1f} minutes, {sum(each.rounds for each in results)} rounds: {dict(kinds)}"
    )
    print(
        f"{sum(each.operations for each in results)} operations checked, "
        f"{sum(each.by_etcd for each in results)} by etcd's door, "
        f"{sum(each.by_asyncio for each in results)} by the client for asyncio, "
        f"{sum(each.acknowledged for each in results)} acknowledged writes"
    )
    print(
        f"{sum(each.turns for each in results)} turns with locks, "
        f"{sum(each.refused for each in results)} writes refused that came after them"
    )
    violations, wrong = (
        sum(each.violations for each in results),
        sum(each.wrong for each in results),
    )
    print(f"violations: {violations}; other things wrong: {wrong}")
    missing = Counter(wanted) - kinds
    if missing:
        print(f"not done: {dict(missing)}")
    if violations or wrong:
        print(f"see {directory}")
        return 1
    shutil.rmtree(directory)
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
