"""Formats the findings: a line for each, and below a problem its advice and its command."""

from __future__ import annotations

import shutil
import sys
import textwrap
from collections import Counter
from typing import TYPE_CHECKING, Any

from anchor.cli.config.value_types import printable
from anchor.cli.history.printer import Style
from anchor.system.plurals import counted

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from anchor.cli.history.printer import Line

_STYLES = {"pass": Style.ADDED, "warn": Style.REVISION, "fail": Style.REMOVED}
_MIN_TEXT_COLUMNS = 30


def lines_of(document: Mapping[str, Any]) -> Iterator[Line]:
    """Yield the lines. Text is wrapped on a terminal; a command never is, so it can be copied."""
    findings = document["findings"]
    name_width = max(len(printable(finding["check"])) for finding in findings) + 2
    indent = " " * (len("PASS  ") + name_width)
    columns = shutil.get_terminal_size().columns if sys.stdout.isatty() else sys.maxsize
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
            (f"  {printable(finding['check']):<{name_width}}{first}", Style.PLAIN),
        ]
        if finding["command"]:
            rest += wrapper.wrap(f"{printable(finding['advice'])}:")
        yield from ([(indent + text, Style.PLAIN)] for text in rest)
        if finding["command"]:
            yield [(f"{indent}  ", Style.PLAIN), (printable(finding["command"]), Style.POSITION)]
    counts = Counter(finding["result"] for finding in findings)
    summary = f"{counted(counts['fail'], 'failure')}, {counted(counts['warn'], 'warning')}"
    summary += f", {counts['pass']} passed"
    if missing := [printable(member["id"]) for member in document["missing"]]:
        summary += f"; not checked: {', '.join(missing)}"
    yield []
    yield [(summary, Style.HEADING)]
