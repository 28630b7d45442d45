"""Edits settings in a TOML file while preserving comments and other content."""

from __future__ import annotations

import json
import re
import tomllib
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Mapping

Setting: TypeAlias = str | int | bool | list[str]
"""A value in the TOML configuration file."""

HEADER = """\
# This node's settings; `anchor.pyz help flags` lists them all. After a change, run:
# systemctl restart anchor
"""


def apply_changes(text: str, changes: Mapping[str, Setting]) -> str:
    """Return the TOML text with the changes applied."""
    expected = {**parse_settings(text), **changes}
    for name, value in changes.items():
        statement = re.compile(rf"^{name}[ \t]*=[ \t]*(\[[^\]]*\]|[^\n#]*[^\n# ])", re.MULTILINE)
        line = f"{name} = {_format_value(value)}"
        text, count = statement.subn(line.replace("\\", r"\\"), text, count=1)
        if not count:
            text = f"{text.rstrip()}\n{line}\n"
    try:
        is_correct = parse_settings(text) == expected
    except ValueError:
        is_correct = False
    if is_correct:
        return text
    # The edit failed on unusual syntax, such as a triple-quoted string, so rewrite the file.
    return HEADER + "".join(f"{k} = {_format_value(v)}\n" for k, v in expected.items())


def parse_settings(text: str) -> dict[str, Setting]:
    """Return the settings by flag name. Raises ValueError for invalid TOML.

    A setting that appears twice with different spellings is omitted, because it is ambiguous.
    """
    table = tomllib.loads(text.removeprefix("\ufeff"))
    names = [key.lower().replace("_", "-").removeprefix("anchor-") for key in table]
    return {
        name: value
        for name, value in zip(names, table.values(), strict=True)
        if names.count(name) == 1
    }


def differences(before: str, after: str) -> list[str]:
    """Return one line for each setting that is new or different in ``after``."""
    old, new = parse_settings(before), parse_settings(after)
    return [
        f"{name} = {_format_value(value)}"
        + (f", was {_format_value(old[name])}" if name in old else "")
        for name, value in new.items()
        if old.get(name) != value
    ]


def _format_value(value: Setting) -> str:
    """Format a TOML value. JSON syntax is the same, except that TOML requires DEL to be escaped."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")


# --------------------------------------------------------------------- aws file
# The service's ``AWS_*`` variables, in a file that only root can read.
#
# systemd reads the file and passes the variables on, so the keys appear neither in the settings nor
# in the unit, which all users can read.

CA_VARIABLE = "AWS_CA_BUNDLE"

_HEADER = "# Credentials and settings for S3. After a change, run: systemctl restart anchor\n"
_ASSIGNMENT = re.compile(r"\s*(\w+)\s*=\s*(.*?)\s*")
_SPECIAL = r'(["\\`$])'  # within double quotes (systemd.exec(5))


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
    lines = (text or _HEADER).splitlines()
    lines = [line for line in lines if changes.keys().isdisjoint(variables_in(line))]
    lines += [f"{name}={_quoted(value)}" for name, value in sorted(changes.items()) if value]
    return "".join(f"{line}\n" for line in lines)


def _quoted(value: str) -> str:
    return '"' + re.sub(_SPECIAL, r"\\\1", value) + '"'


def _unquoted(text: str) -> str:
    if len(text) < 2 or text[0] != text[-1] or text[0] not in "\"'":
        return text
    return re.sub(rf"\\{_SPECIAL}", r"\1", text[1:-1]) if text[0] == '"' else text[1:-1]
