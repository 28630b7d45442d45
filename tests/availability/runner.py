"""Runs batches of cases. Each batch has one cluster, in a process with its own namespaces."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from tests.availability.cases import CASES, REGRESSIONS, Case
from tests.availability.deployment import Deployment, Store
from tests.availability.measuring import ETCD_APPLICATION, Observer
from tests.availability.outcomes import Outcome
from tests.benchmarks.comparison.clusters import Etcd
from tests.benchmarks.comparison.results import ETCD, OURS
from tests.support.programs.golang import build_program
from tests.support.programs.nftables import find_nft
from tests.support.programs.proxies import haproxy_program
from tests.support.released.versions import ROOT, VERSION_0_8, sources_of

RELEASE = "0.8.0"
BATCH_CASES = 5
UNSHARE = (
    *("setpriv", "--pdeathsig=KILL"),  # unshare ignores SIGTERM, so it would outlive its caller
    *("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"),
)


def fetch(name: str) -> Store:
    """Return a store with all programs that it needs. The namespaces allow no download."""
    find_nft()
    haproxy_program()
    if name == ETCD:
        build_program(ETCD_APPLICATION)
        return Store(name, Etcd.newest().program)
    return Store(name, ROOT if name == OURS else sources_of(VERSION_0_8.commit))


def batches(cases: Iterable[Case]) -> Iterator[list[Case]]:
    """Group the cases that can share a cluster.

    A regression gets a new one, because earlier elections leave connections that can hide it.
    """
    groups: dict[object, list[Case]] = {}
    for case in cases:
        kind = case if case in REGRESSIONS else (case.setup, case.members)
        groups.setdefault(kind, []).append(case)
    for group in groups.values():
        yield from (group[i : i + BATCH_CASES] for i in range(0, len(group), BATCH_CASES))


def run(store: Store, batch: Sequence[Case], seconds: float, logs: Path) -> Iterator[Outcome]:
    """Yield the outcome of each case. The cluster's logs stay in a directory below ``logs``."""
    directory = tempfile.mkdtemp(prefix=f"{store.name}-", dir=logs.resolve())
    arguments = map(str, (*store, directory, seconds, *batch))
    command = [*UNSHARE, sys.executable, "-m", __name__, *arguments]
    environment = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}  # each case starts six interpreters
    with subprocess.Popen(
        command,
        cwd=ROOT,
        env=environment,
        start_new_session=True,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            for _ in batch:
                line = process.stdout.readline()
                yield (
                    Outcome(*json.loads(line))
                    if line
                    else Outcome({}, ["it could not be measured"], directory)
                )
        finally:
            process.kill()


def _main(name: str, path: str, directory: str, seconds: str, *cases: str) -> None:
    if os.getpid() != 1:
        sys.exit("this needs new namespaces; run python -m tests.availability")
    observer = Observer(Deployment(Store(name, Path(path)), CASES[cases[0]], Path(directory)))
    for case in cases:
        print(json.dumps(observer.measure(CASES[case].fault, float(seconds))), flush=True)


if __name__ == "__main__":
    _main(*sys.argv[1:])
