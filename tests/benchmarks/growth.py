"""``python -m tests.benchmarks.growth``: throughput with more keys, larger values and so on.

Each row is a cluster that differs from the baseline in one respect. The row's cluster and a
baseline cluster run at the same time, are warmed up, and are measured alternately, so that other
load slows both alike. On a shared machine, CPU time per request is more reliable than the rate.

The loaded data is kept in a directory until the row is measured; ``--prepare`` only loads it. Needs
wrk, 10 GB of disk and 5 GB of memory.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tests.benchmarks.harness.cases import Case
from tests.benchmarks.harness.lifecycle import restart_seconds
from tests.benchmarks.harness.measuring import measure, measure_established, resident_mebibytes
from tests.benchmarks.harness.report import OURS, Report
from tests.benchmarks.harness.stores import Anchor
from tests.benchmarks.harness.watching import watching
from tests.benchmarks.harness.wrk import cpu_seconds
from tests.cluster.processes import eventually

KINDS = ("write", "read", "lease")
CLIENTS = 64
WARM_SECONDS = 5  # minimum
LOAD_BATCH_KEYS = 250_000  # keys
BASELINE = "baseline"


class Row(NamedTuple):
    """A cluster's data, open watches and TLS setting."""

    name: str
    keys: int = 10_000
    value_bytes: int = 64
    watches: int = 0
    is_encrypted: bool = False

    def case(self, kind: str) -> Case:
        """Return the benchmark case for this row."""
        return Case(kind, CLIENTS, value_bytes=self.value_bytes, keys=self.keys)


BASELINE_ROW = Row("10,000 keys (baseline)")
ROWS = {
    "10k": BASELINE_ROW,
    "1m": Row("1 million keys", 1_000_000),
    "10m": Row("10 million keys", 10_000_000),
    "1k-values": Row("values of 1 KiB", value_bytes=1 << 10),
    "1m-1k-values": Row("1 million values of 1 KiB", 1_000_000, 1 << 10),
    "64k-values": Row("values of 64 KiB", value_bytes=1 << 16),
    "watches": Row("1,000 watches", watches=1000),
    "tls": Row("TLS and tokens", is_encrypted=True),
}
"""Ten million values would take 60 GB on three nodes at 1 KiB each, and 4 TB at 64 KiB."""


def prepared(row: Row, directory: Path) -> Anchor:
    """Return a stopped cluster that holds the row's keys. An interrupted load is resumed."""
    file, loaded = directory / "loaded.json", 0
    ports: list[int] = []
    if file.exists():
        loaded, ports = json.loads(file.read_text())
    else:
        shutil.rmtree(directory, ignore_errors=True)
    store = Anchor(directory, ports=ports)
    if row.is_encrypted:
        store.enable_tls(directory / "certificates")
    try:
        if loaded < row.keys:
            store.start()
        for first in range(loaded, row.keys, LOAD_BATCH_KEYS):
            count = min(LOAD_BATCH_KEYS, row.keys - first)
            store.load(first, count, row.value_bytes)
            file.write_text(json.dumps([first + count, store.ports()]))
    finally:
        store.stop()
    return store


def _is_idle(store: Anchor) -> bool:
    """Return whether the nodes are idle. RocksDB compacts for a while after a load."""
    before = sum(map(cpu_seconds, store.node_processes()))
    time.sleep(0.5)
    return sum(map(cpu_seconds, store.node_processes())) - before < 0.1


def warm(store: Anchor, row: Row) -> None:
    """Write until most table blocks, each of which holds dozens of keys, are cached."""
    written = 0.0
    while written < max(1, row.keys // 20):
        written += WARM_SECONDS * measure(store, row.case("write"), WARM_SECONDS).rate


def compare(row: Row, directory: Path, arguments: argparse.Namespace) -> Report:
    """Measure a row against a baseline cluster."""
    report = Report(BASELINE)
    rows = {BASELINE: BASELINE_ROW, OURS: row}
    stores = {name: prepared(each, directory / name) for name, each in rows.items()}
    run_once = measure_established if row.is_encrypted else measure  # exclude TLS handshakes
    try:
        for name, store in stores.items():
            store.restart_stopped()
            eventually("the nodes are done with what was loaded", partial(_is_idle, store), 300)
            warm(store, rows[name])
        with watching(stores[OURS].urls(), row.watches, row.keys):
            for run in range(arguments.runs):
                for kind in KINDS:
                    for name in (OURS, BASELINE) if run % 2 else (BASELINE, OURS):
                        measurement = run_once(
                            stores[name], rows[name].case(kind), arguments.seconds
                        )
                        report.add_run(Case(kind, CLIENTS), name, measurement)
        for name, store in stores.items():
            memory = map(resident_mebibytes, store.node_processes())
            report.add("memory per node (MiB)", name, median(memory))
            report.add("restart (s)", name, restart_seconds(store))
    finally:
        for store in stores.values():
            store.stop()
    return report


def main() -> int:
    """Load, measure, and print one row."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("row", choices=ROWS)
    parser.add_argument("--runs", type=int, default=3, help="per kind of request")
    parser.add_argument("--seconds", type=int, default=2, help="per run")
    parser.add_argument("--directory", type=Path, help="where to keep what is loaded")
    parser.add_argument("--prepare", action="store_true", help="load only; needs --directory")
    parser.add_argument("--json", type=Path, help="write all results to this file")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        directory = arguments.directory or Path(name)
        if arguments.prepare:
            prepared(ROWS[arguments.row], directory / OURS)
            return 0
        report = compare(ROWS[arguments.row], directory, arguments)
        shutil.rmtree(directory / OURS)
        shutil.rmtree(directory / BASELINE)
    for case in report.cases:
        report.print_case(case)
    report.print_lifecycle()
    if arguments.json:
        arguments.json.write_text(json.dumps(report.as_json()) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
