"""Formats the findings: a line for each, and below a problem its advice and its command."""

from __future__ import annotations

import sys
import textwrap
from collections import Counter
from typing import TYPE_CHECKING

from anchor.conventions.text import counted, printable
from anchor.reports.lines import Style

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from anchor.documents.diagnostics import Examination, Finding
    from anchor.reports.lines import Line

_STYLES = {"pass": Style.ADDED, "warn": Style.REVISION, "fail": Style.REMOVED}
_MIN_TEXT_COLUMNS = 30


def finding_lines(findings: Sequence[Finding], columns: int = sys.maxsize) -> Iterator[Line]:
    """Yield the lines. Text is wrapped at ``columns``; a command never is, so it can be copied."""
    name_width = max(len(printable(finding["check"])) for finding in findings) + 2
    indent = " " * (len("PASS  ") + name_width)
    wrapper = textwrap.TextWrapper(
        max(_MIN_TEXT_COLUMNS, columns - len(indent)),
        break_long_words=False,
        break_on_hyphens=False,
    )
    for finding in findings:
        result = printable(finding["result"])
        first, *rest = wrapper.wrap(printable(finding["message"]))
        yield [
            (result.upper(), _STYLES.get(result, Style.PLAIN)),
            (f"  {printable(finding['check']):<{name_width}}", Style.PLAIN),
            (first, Style.PLAIN),
        ]
        if finding["command"]:
            rest += wrapper.wrap(f"{printable(finding['advice'] or '')}:")
        yield from ([(indent, Style.PLAIN), (text, Style.PLAIN)] for text in rest)
        if finding["command"]:
            yield [(f"{indent}  ", Style.PLAIN), (printable(finding["command"]), Style.POSITION)]


def summary_line(document: Examination) -> Line:
    """Return the number of findings with each result, and the members that were not checked."""
    counts = Counter(finding["result"] for finding in document["findings"])
    summary = f"{counted(counts['fail'], 'failure')}, {counted(counts['warn'], 'warning')}"
    summary += f", {counts['pass']} passed"
    if missing := [printable(member["id"]) for member in document["missing"]]:
        summary += f"; not checked: {', '.join(missing)}"
    return [(summary, Style.HEADING)]
