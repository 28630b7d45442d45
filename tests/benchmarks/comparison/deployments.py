"""Repeats some workloads as users deploy the stores: on slower disks, and with TLS and a user."""

from __future__ import annotations

from collections.abc import Iterator

from tests.benchmarks.comparison.disks import FILE_SYSTEMS
from tests.benchmarks.comparison.results import Row
from tests.benchmarks.comparison.runs import Plan, compare
from tests.benchmarks.comparison.secure import as_in_production
from tests.benchmarks.comparison.workloads import KIB, ROWS, Workload

DISK_ROWS = {
    "put-1": ROWS["put-1"],
    "put-8k-1": Workload("put", 1, 8 * KIB),
    "update-1": ROWS["update-1"],
    "put": ROWS["put"],
    "update": ROWS["update"],
    "txn": ROWS["txn"],
    "lock": ROWS["lock"],
}
PRODUCTION_ROWS = "put-1", "put", "get-1", "get"


def disks(plan: Plan) -> Iterator[Row]:
    """Measure writes with an emulated disk for each member, on the plan's file system or on all."""
    for file_system in [plan.file_system] if plan.file_system else FILE_SYSTEMS:
        for row in compare(plan._replace(file_system=file_system), list(DISK_ROWS), DISK_ROWS):
            yield row._replace(name=f"{row.name} on {file_system}")


def production(plan: Plan) -> Iterator[Row]:
    """Measure puts and gets with TLS and a restricted user, and with anchor's continuous backup."""
    return compare(plan._replace(stores=list(map(as_in_production, plan.stores))), PRODUCTION_ROWS)
