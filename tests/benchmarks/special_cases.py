"""``python -m tests.benchmarks.special_cases [NAME ...]``: what each special case gains.

Each is turned off in a copy of the sources, and that copy is compared with the unchanged ones in
alternating runs. A special case stays in the product only if some workload loses 5% without it.
Single pairs of runs vary by 15% or more. Run this as root on a quiet machine.
"""

from __future__ import annotations

import argparse
import http.client
import random
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from tests.benchmarks.comparison import client
from tests.benchmarks.comparison.clusters import Anchor, Cluster
from tests.benchmarks.comparison.results import Row
from tests.benchmarks.comparison.runs import Plan, alternating, compare
from tests.benchmarks.comparison.workloads import ROWS
from tests.benchmarks.harness import measuring, stores, wrk
from tests.benchmarks.harness.cases import Case

ROOT = Path(__file__).parents[2]
REWRITES_PER_SECOND = 100


class SpecialCase(NamedTuple):
    """Replacing ``old`` with ``new`` in the module at ``path`` turns it off.

    ``workloads`` has rows of the gRPC comparison, or cases for HTTP.
    """

    path: str
    old: str
    new: str
    workloads: tuple[str | Case, ...]


SPECIAL_CASES = {
    "shared-rounds": SpecialCase(
        "anchor/node/requests/shared_rounds.py",
        "return writes > 1 or bool(self._arrived)",
        "return False",
        ("put", "update"),
    ),
    "returning-clients": SpecialCase(
        "anchor/node/requests/group_commit.py",
        "if waiting < self._expected:",
        "if False:",
        ("put", Case("write", 16, keys=1000)),
    ),
    "idle-loop": SpecialCase(
        "anchor/node/requests/group_commit.py",
        "if waiting == 1:",
        "if True:",
        ("put", Case("write", 64, keys=1000)),
    ),
    "range-cache": SpecialCase(
        "anchor/etcd/services/range.py",
        "if selection.is_plain and (",
        "if False and (",
        ("page", "list"),
    ),
    "write-layouts": SpecialCase(
        "anchor/fsm/encoding/batches.py",
        "writes, begin = read_writes(payload)",
        "writes, begin = [], 0",
        ("put", Case("write", 64, keys=1000)),
    ),
    "updates": SpecialCase(
        "anchor/fsm/encoding/updates.py",
        "if not 0 < key_bytes <= MAX_UPDATE_KEY_BYTES:",
        "if True:",
        ("update",),
    ),
    "delayed-pings": SpecialCase(
        "anchor/etcd/grpc/connection.py",
        "if self._delayed or not frame.endswith(PROBE_PAYLOAD):",
        "if True:",
        ("get-1", "get"),
    ),
    "wide-windows": SpecialCase(
        "anchor/etcd/grpc/flow_control.py",
        "if len(message) > STREAM_WINDOW:",
        "if False:",
        ("put-64k",),
    ),
    "fast-gateway": SpecialCase(
        "anchor/api/http/fast_parser.py",
        " or _CALL_LINE.match(buffer)",
        "",
        (Case("read", 64, keys=1000),),
    ),
}


class Gateway(stores.Anchor):
    """A cluster that gets its requests as etcd's JSON."""

    script = stores.Etcd.script


def sources_without(case: SpecialCase, directory: Path) -> Path:
    """Copy the product to the directory, with the special case turned off."""
    shutil.copytree(ROOT / "anchor", directory / "anchor")
    module = directory / case.path
    module.write_text(module.read_text().replace(case.old, case.new))
    return directory


def rewrite_stored_keys(cluster: Cluster, seconds: float) -> None:
    """Put the values of random loaded keys again, which makes them stale in the range cache."""
    began = time.monotonic()
    with closing(http.client.HTTPConnection(cluster.endpoints()[0], timeout=10)) as connection:
        for number in range(int(seconds * REWRITES_PER_SECOND)):
            if time.monotonic() > began + seconds:
                return
            time.sleep(max(0, began + number / REWRITES_PER_SECOND - time.monotonic()))
            path = f"/kv//registry/objects/{random.randrange(ROWS['list'].keys):08}"
            connection.request("GET", path, headers={"X-Consistency": "stale"})
            connection.request("PUT", path, _body_of(connection))
            _body_of(connection)


def _body_of(connection: http.client.HTTPConnection) -> bytes:
    response = connection.getresponse()
    body = response.read()
    assert response.status == 200, body
    return body


def compare_over_http(kind: type[stores.Anchor], sources: Path, case: Case, plan: Plan) -> Row:
    """Measure a case with wrk."""
    with tempfile.TemporaryDirectory() as name:
        clusters = [kind(Path(name, "on")), kind(Path(name, "off"), "off", sources)]
        samples = {cluster.name: [] for cluster in clusters}
        try:
            for cluster in clusters:
                cluster.start()
                cluster.load(0, case.keys)
            for cluster in alternating(clusters, plan.runs):
                run = measuring.measure(cluster, case, plan.seconds)
                assert not run.errors
                samples[cluster.name].append({"rate": run.rate, "cpu_us": 1000 * run.cpu_seconds})
        finally:
            for cluster in clusters:
                cluster.stop()
    return Row("http", case.title, case.clients, samples)


def measure(name: str, runs: int, seconds: int) -> Iterator[Row]:
    """Compare the product with a copy that lacks this special case."""
    case = SPECIAL_CASES[name]
    with tempfile.TemporaryDirectory() as directory:
        sources = sources_without(case, Path(directory))
        beside = rewrite_stored_keys if name == "range-cache" else None
        plan = Plan([Anchor(), Anchor("off", sources)], runs, seconds, {}, beside=beside)
        yield from compare(plan, [each for each in case.workloads if isinstance(each, str)])
        kind = Gateway if name == "fast-gateway" else stores.Anchor
        for each in case.workloads:
            if isinstance(each, Case):
                yield compare_over_http(kind, sources, each, plan)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(SPECIAL_CASES))
    parser.add_argument("--runs", type=int, default=9, help="pairs of runs (9)")
    parser.add_argument("--seconds", type=int, default=1, help="per run (1)")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - SPECIAL_CASES.keys():
        parser.error(f"there is no special case {min(unknown)!r}")
    client.program()  # The runs have no network from which to fetch these two.
    wrk.wrk_command()
    for name in arguments.names or SPECIAL_CASES:
        for row in measure(name, arguments.runs, arguments.seconds):
            print(f"{name}, {row}", flush=True)


if __name__ == "__main__":
    main()
