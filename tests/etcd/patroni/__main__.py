"""``python -m tests.etcd.patroni``: repeated failovers of PostgreSQL and of its store."""

from __future__ import annotations

import argparse
import shutil
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.benchmarks.harness.stores import Anchor, Etcd, Store
from tests.debian import NotFoundError
from tests.etcd.patroni.programs import Programs
from tests.etcd.patroni.rounds import Round, running_databases


def main() -> int:
    """Print the write downtime of each failover. Return 1 if a check fails."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else "")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--ttl", type=int, default=30, help="Patroni's, in seconds; 20 at least")
    parser.add_argument("--etcd", action="store_true", help="use etcd instead, to compare")
    arguments = parser.parse_args()
    try:
        programs = Programs()
    except NotFoundError as error:
        print(error)
        return 1
    directory = Path(tempfile.mkdtemp(prefix="patroni-"))
    store: Store = (Etcd if arguments.etcd else Anchor)(directory / "store")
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
    print("\n".join(faults) or f"all {rows} rows are present, and there was one primary")
    if not faults:
        shutil.rmtree(directory)
    return bool(faults)


def show(downtimes: Round) -> None:
    """Print one row of the table."""
    print(" ".join(f"{seconds:17.1f}" for seconds in downtimes), flush=True)


if __name__ == "__main__":
    sys.exit(main())
