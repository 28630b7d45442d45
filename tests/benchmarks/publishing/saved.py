"""The saved results from which the performance page is generated, one file per section."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from anchor.settings import VERSION
from tests.benchmarks.comparison.results import Row
from tests.benchmarks.comparison.workloads import ROWS
from tests.benchmarks.publishing.machine import describe
from tests.support.cluster.processes import ROOT
from tests.support.released.versions import RELEASED

DIRECTORY = Path(__file__).parent.parent / "results"
MIN_RUNS = 3  # of a saved row
_CODE = "--", "anchor", ":!anchor/manual"


class Setup(NamedTuple):
    """The conditions of a measurement."""

    version: str  # names the commit instead if the code has changed since that release
    commit: str  # the last one that changed anchor's code
    etcd: str | None
    machine: str
    runs: int
    seconds: float

    @classmethod
    def current(cls, etcd: str | None, runs: int, seconds: float) -> Setup:
        """Describe this checkout and this machine."""
        commit = _git("log", "-1", "--format=%h", *_CODE) or "unknown"
        suffix = "-modified" if _git("status", "--porcelain", *_CODE) else ""
        commit += suffix
        version = f"commit {commit} (after {VERSION})" if _is_past_release() else VERSION
        return cls(version, commit, etcd, describe(), runs, seconds)


def _is_past_release() -> bool:
    """Return whether ``VERSION`` has been released, with other code than this checkout has."""
    release = RELEASED[-1].commit
    is_released = f'VERSION = "{VERSION}"' in _git("show", f"{release}:anchor/settings.py")
    return is_released and bool(_git("diff", "--name-only", release, *_CODE))


def _git(*arguments: str) -> str:
    result = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=False)
    return result.stdout.decode().strip()


def load(section: str) -> list[tuple[Row, Setup]]:
    """Return a section's rows, each with the conditions under which it was measured."""
    path = DIRECTORY / f"{section}.jsonl"
    lines = map(json.loads, path.read_text().splitlines() if path.exists() else ())
    return [(Row(**line["row"]), Setup(**line["setup"])) for line in lines]


def save(section: str, rows: Sequence[Row], setup: Setup) -> None:
    """Replace a section. Where rows can be measured singly, the other rows are kept."""
    entries = [(row, setup) for row in rows]
    if section in {"workloads", "overload"}:
        by_name = {entry[0].name: entry for entry in (*load(section), *entries)}
        order = ROWS if section == "workloads" else by_name
        entries = [by_name[name] for name in order if name in by_name]
    lines = (json.dumps({"row": row._asdict(), "setup": each._asdict()}) for row, each in entries)
    rounded = (
        json.loads(line, parse_float=lambda text: float(f"{float(text):.5g}")) for line in lines
    )
    DIRECTORY.mkdir(exist_ok=True)
    (DIRECTORY / f"{section}.jsonl").write_text("".join(f"{json.dumps(r)}\n" for r in rounded))
