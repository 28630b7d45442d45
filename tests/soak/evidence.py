"""Saves the evidence of a failed round."""

from __future__ import annotations

import shutil
from contextlib import suppress
from typing import TYPE_CHECKING

from tests.support.linearizability.recording import write_history
from tests.support.linearizability.report.page import render_html

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

    from tests.soak.hosts import Hosts
    from tests.soak.rounds import Round
    from tests.support.linearizability import Operation
    from tests.support.linearizability.checker import Violation


def keep_evidence(finished: Round, hosts: Hosts) -> None:
    """Kill the nodes, save all evidence next to their logs, and print a summary."""
    directory = hosts.directory
    findings = [*map(str, finished.violations), *finished.failures]
    keep_findings(directory, finished.timeline, findings, finished.history, finished.violations)
    write_history(directory / "watchers.jsonl", finished.stale_reads)
    hosts.holders.resource.save(directory / "locks.jsonl")
    keep_disks(hosts, directory)
    print("\n\n".join(findings[:5]))
    print(f"{directory} has logs, histories, faults, and the data directories", flush=True)


def keep_findings(
    directory: Path,
    timeline: Iterable[tuple[float, str]],
    findings: Iterable[str],
    history: Iterable[Operation],
    violations: Sequence[Violation],
) -> None:
    """Write the faults, the findings, the history, and a page that shows its violations."""
    (directory / "faults.log").write_text("".join(f"{at:.3f} {event}\n" for at, event in timeline))
    (directory / "failures.txt").write_text("\n\n".join(findings) + "\n")
    write_history(directory / "history.jsonl", history)
    if violations:
        (directory / "violations.html").write_text(render_html(violations))


def keep_disks(hosts: Hosts, directory: Path) -> None:
    """Kill the nodes and copy their data directories."""
    hosts.kill_all()
    for host in hosts.all:
        with suppress(OSError):  # it may be without power
            copy = directory / f"{host.node_id}.data"
            shutil.copytree(host.directory, copy, ignore=shutil.ignore_patterns("ballast"))
