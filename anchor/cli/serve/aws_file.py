"""The service's ``AWS_*`` variables, in a file that only root can read.

systemd reads the file and passes the variables on, so the keys appear neither in the settings nor
in the unit, which all users can read.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from anchor.cli.serve.systemd import read_optional
from anchor.cli.terminal.errors import print_error

if TYPE_CHECKING:
    from collections.abc import Mapping


CA_VARIABLE = "AWS_CA_BUNDLE"

_HEADER = "# Credentials and settings for S3. After a change, run: systemctl restart anchor\n"
_ASSIGNMENT = re.compile(r"\s*(\w+)\s*=\s*(.*?)\s*")
_SPECIAL = r'(["\\`$])'  # within double quotes (systemd.exec(5))


def warn_of_ignored_line(path: Path) -> None:
    """Name the first line that is written for a shell, or as in ``~/.aws/credentials``."""
    text = read_optional(path)
    if match := re.search(r"^[ \t]*(export\s|aws_)", text, re.MULTILINE):
        line = text.count("\n", 0, match.start()) + 1
        advice = "write AWS_NAME=value, in capitals and without export"
        print_error(f"warning: {path}: line {line} has no effect; {advice}")


def variables_in(text: str) -> dict[str, str]:
    """Return the variables that the file assigns."""
    matches = filter(None, map(_ASSIGNMENT.fullmatch, text.splitlines()))
    return {match[1]: _unquoted(match[2]) for match in matches}


def updated(text: str, environ: Mapping[str, str]) -> str:
    """Return the file with the ``AWS_*`` variables of ``environ``. An empty one is removed."""
    changes = {name: value.strip() for name, value in environ.items() if name.startswith("AWS_")}
    if "AWS_ACCESS_KEY_ID" in changes:  # a token belongs to one key
        changes.setdefault("AWS_SESSION_TOKEN", "")
    if changes.get(CA_VARIABLE):
        changes[CA_VARIABLE] = str(Path(changes[CA_VARIABLE]).absolute())
    current = variables_in(text)
    changes = {name: value for name, value in changes.items() if value != current.get(name, "")}
    if not changes:
        return text
    newline = "\r\n" if "\r\n" in text else "\n"
    lines = (text or _HEADER).splitlines()
    lines = [line for line in lines if changes.keys().isdisjoint(variables_in(line))]
    lines += [f"{name}={_quoted(value)}" for name, value in sorted(changes.items()) if value]
    return "".join(line + newline for line in lines)


def _quoted(value: str) -> str:
    return '"' + re.sub(_SPECIAL, r"\\\1", value) + '"'


def _unquoted(text: str) -> str:
    if len(text) < 2 or text[0] != text[-1] or text[0] not in "\"'":
        return text
    return re.sub(rf"\\{_SPECIAL}", r"\1", text[1:-1]) if text[0] == '"' else text[1:-1]
