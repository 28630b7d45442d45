"""The ``doctor`` subcommand: prints the findings of ``GET /doctor``, and writes a bundle."""

from __future__ import annotations

import shutil
import sys
from typing import TYPE_CHECKING

from anchor.cli.diagnostics.doctor.consultation import consult
from anchor.cli.diagnostics.routes import reading
from anchor.cli.errors import fail, print_note
from anchor.cli.history.printer import write_lines
from anchor.cli.output import ERROR, OK, write_json
from anchor.cli.streams import is_standard_output
from anchor.reports.doctor import finding_lines, summary_line

if TYPE_CHECKING:
    from anchor.cli.parse.actions import RunSubcommand
    from anchor.client import Client


def run(client: Client, plan: RunSubcommand) -> int:
    """Run the checks. The exit code is 1 if one fails, or if the bundle cannot be written."""
    target = plan.options.get("bundle")
    columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize
    with reading("/doctor"):
        document = consult(client, plan.endpoints, with_reports=target is not None)
        reports = document.pop("reports", {})
        lines = [*finding_lines(document["findings"], columns), [], summary_line(document)]
        has_failed = document["result"] == "fail"
    is_piped = target is not None and is_standard_output(str(target))
    if is_piped:
        print_note("\n".join("".join(text for text, _ in line) for line in lines))
    elif plan.as_json:
        write_json(document)
    else:
        write_lines(lines)
    if target is not None:
        from anchor.cli.diagnostics.doctor import bundle  # noqa: PLC0415 - imports tarfile

        try:
            gaps = bundle.write(str(target), client, document, reports)
        except OSError as error:
            return fail("doctor", f"cannot write {target}: {error.strerror or error}", ERROR)
        note = f"; its manifest.json lists the {gaps} that could not be read" if gaps else ""
        print_note(f"Wrote the support bundle to {target}{note}.")
    return ERROR if has_failed else OK
