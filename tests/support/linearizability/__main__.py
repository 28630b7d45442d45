"""``python -m tests.support.linearizability FILE…``: check recorded histories and draw violations.

Prints the result and writes it as an HTML page next to each file. The exit status is 1 if a history
is not linearizable, and 2 if a file is not a history. ``--measure`` instead generates a history of
100,000 operations on 500 keys and times the check.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from tests.support.linearizability.checker import Violation, check
from tests.support.linearizability.generator import generate_history
from tests.support.linearizability.history import Operation
from tests.support.linearizability.recording import read_history
from tests.support.linearizability.report.page import render_html


def main(arguments: list[str] | None = None) -> int:
    """Run the command and return the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.support.linearizability",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "files", metavar="FILE", type=Path, nargs="*", help="operations, as JSON lines"
    )
    parser.add_argument("--measure", action="store_true")
    options = parser.parse_args(arguments)
    if options.measure:
        return measure()
    if not options.files:
        parser.error("no FILE given")
    return max(check_file(file) for file in options.files)


def check_file(file: Path) -> int:
    """Check one file and return the exit status."""
    try:
        history = read_history(file)
        violations = check(history)
    except (OSError, ValueError) as error:
        print(f"{file}: {error}", file=sys.stderr)
        return 2
    page = file.with_name(f"{file.name}.html")
    page.write_text(render_html(violations), encoding="utf-8")
    print(f"{file}: {summary_of(history, violations)}: {page}")
    print(*(f"\n{violation}" for violation in violations), sep="\n", end="")
    return 1 if violations else 0


def summary_of(history: Sequence[Operation], violations: Sequence[Violation]) -> str:
    """Summarize the result in one line."""
    keys = len({operation.key for operation in history})
    size = f"{len(history)} operations on {keys} keys"
    if not violations:
        return f"{size}, linearizable"
    return f"{size}, {len(violations)} of them not linearizable"


def measure() -> int:
    """Time the check of a large linearizable history."""
    history = generate_history(seed=1, operations=100_000, keys=500)
    began = time.process_time()
    violations = check(history)
    print(f"{summary_of(history, violations)}: {time.process_time() - began:.1f} s of CPU time")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
