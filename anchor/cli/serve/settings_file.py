"""Edits settings in a TOML file while preserving comments and other content."""

from __future__ import annotations

import json
import re
import tomllib
from typing import TYPE_CHECKING

from anchor.cli.serve.systemd import read_optional
from anchor.cli.terminal.errors import StartError

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path


type Setting = str | int | bool | list[str]
"""A value in the TOML configuration file."""

HEADER = """\
# This node's settings; `anchor.pyz help flags` lists them all. After a change, run:
# systemctl restart anchor
"""


def apply_changes(text: str, changes: Mapping[str, Setting]) -> str:
    """Return the TOML text with the changes applied."""
    expected = {**parse_settings(text), **changes}
    newline = "\r\n" if "\r\n" in text else "\n"
    for name, value in changes.items():
        statement = re.compile(
            rf"^{name}[ \t]*=[ \t]*(\[[^\]]*\]|[^\r\n#]*[^\r\n# ])", re.MULTILINE
        )
        line = f"{name} = {_format_value(value)}"
        text, count = statement.subn(line.replace("\\", r"\\"), text, count=1)
        if not count:
            text = f"{text.rstrip()}{newline}{line}{newline}"
    try:
        is_correct = parse_settings(text) == expected
    except ValueError:
        is_correct = False
    if is_correct:
        return text
    # The edit failed on unusual syntax, such as a triple-quoted string, so rewrite the file.
    return HEADER + "".join(f"{k} = {_format_value(v)}\n" for k, v in expected.items())


def read(path: Path) -> dict[str, Setting]:
    """Return the settings in a file, or none if it does not exist. Raises StartError."""
    try:
        return parse_settings(read_optional(path))
    except ValueError as error:
        raise StartError(f"{path}: invalid TOML: {error}; correct it, and try again") from None


def parse_settings(text: str) -> dict[str, Setting]:
    """Return the settings by flag name. Raises ValueError for invalid TOML.

    A setting that appears twice with different spellings is omitted, because it is ambiguous.
    """
    table = tomllib.loads(text)
    names = [key.lower().replace("_", "-").removeprefix("anchor-") for key in table]
    return {
        name: value
        for name, value in zip(names, table.values(), strict=True)
        if names.count(name) == 1
    }


def differences(old: Mapping[str, Setting], new: Mapping[str, Setting]) -> list[str]:
    """Return one line for each setting that is new or different in ``new``."""
    return [
        f"{name} = {_format_value(value)}"
        + (f", was {_format_value(old[name])}" if name in old else "")
        for name, value in new.items()
        if old.get(name) != value
    ]


def _format_value(value: Setting) -> str:
    """Format a TOML value. JSON syntax is the same, except that TOML requires DEL to be escaped."""
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
