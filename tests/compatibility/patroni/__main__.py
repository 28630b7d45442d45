"""``python -m tests.compatibility.patroni``: repeated failovers of PostgreSQL and of its store."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.benchmarks.harness.stores import Etcd, Store
from tests.compatibility.patroni.programs import Programs
from tests.compatibility.patroni.rounds import Round, SecureAnchor, running_databases
from tests.compatibility.patroni.two_hosts import FAILURES, roles_of_round, running_hosts
from tests.support.programs.debian import NotFoundError


def main() -> int:
    """Print the write downtime of each failover. Return 1 if a check fails."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--ttl", type=int, default=30, help="Patroni's, in seconds; 20 at least")
    parser.add_argument("--etcd", action="store_true", help="use etcd instead, to compare")
    parser.add_argument(
        "--witness",
        nargs="*",
        choices=FAILURES,
        metavar="FAILURE",
        help=f"run two hosts and a witness; a round has four of each of {', '.join(FAILURES)}",
    )
    arguments = parser.parse_args()
    try:
        programs = Programs()
    except NotFoundError as error:
        print(error)
        return 1
    directory = Path(tempfile.mkdtemp(prefix="patroni-"))
    if arguments.witness is not None:
        return fail_hosts(directory, programs, arguments)
    store: Store = (Etcd if arguments.etcd else SecureAnchor)(directory / "store")
    print(f"logs and data are in {directory}; with {store.name}, seconds without a row:")
    print(" ".join(f"{name.replace('_', ' '):>17}" for name in Round._fields))
    done: list[Round] = []
    with running_databases(directory, programs, store, arguments.ttl) as databases:
        for _ in range(arguments.rounds):
            done.append(databases.run_round())
            show(done[-1])
        faults = databases.faults(arguments.rounds)
        rows = sum(len(writer.rows) for writer in databases.writers)
    show(Round(*map(median, zip(*done, strict=True))))
    return conclude(faults, rows, directory)


def fail_hosts(directory: Path, programs: Programs, arguments: argparse.Namespace) -> int:
    """Fail each of two hosts twice per round and kind of failure."""
    print(f"logs and data are in {directory}; seconds without a write to anchor and without a row:")
    with running_hosts(directory, programs, arguments.ttl) as hosts:
        for number in range(arguments.rounds):
            for failure in arguments.witness or FAILURES:
                for roles in roles_of_round(number):
                    outcome = hosts.fail(failure, roles)
                    print(f"{failure:9} {roles} {outcome}", flush=True)
        hosts.wait_until_healthy()
        faults = hosts.violations()
        rows = sum(len(writer.rows) for writer in hosts.writers)
    return conclude(faults, rows, directory)


def conclude(faults: list[str], rows: int, directory: Path) -> int:
    """Print the verdict and return the exit code. Keep the files of a failed run."""
    print("\n".join(faults) or f"all {rows} rows are present, and there was one primary")
    if not faults:
        shutil.rmtree(directory)
    return bool(faults)


def show(downtimes: Round) -> None:
    """Print one row of the table."""
    print(" ".join(f"{seconds:17.1f}" for seconds in downtimes), flush=True)


if __name__ == "__main__":
    sys.exit(main())
