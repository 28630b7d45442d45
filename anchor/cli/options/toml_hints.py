"""Suggests corrections for a configuration file that is not valid TOML."""

from __future__ import annotations

import re

from anchor.api.kv.format_hints import OLD_MAC

_JSON = 'the file is JSON; write one setting per line, such as id = "node1"'
# Patterns for the line that failed to parse, with their hints. The first match wins.
_HINTS = (
    ("[\u201c\u201d\u201e\u2018\u2019]", "replace the typographic quotes with \" or '"),
    ("\u00a0", "replace the no-break space with an ordinary space"),
    ("^```|^//", "that line is not a setting; remove it"),
    (r"\\", "a backslash starts an escape sequence; put the text in single quotes"),
    (r"^[\w-]+\s*:", 'use = instead of a colon, such as id = "node1"'),
    (
        r"[\w-]+\s*=\s*([\"'])[^\"']*\1\s*,?\s*[\"']",
        'put several values in a list: ["host1:7001", "host2:7001"]',
    ),
)
_UNQUOTED_VALUE = re.compile(r"([\w-]+)\s*=\s*([^\"'\[{\s#][^\"'#]*?)\s*(?:#.*)?")
_SECRET = re.compile(r"(token|password|key)\s*=|secret|@", re.IGNORECASE)  # @ as in a URL
_SWITCHES = {"yes": "true", "on": "true", "no": "false", "off": "false"}
_SWITCHES |= {"true": "true", "false": "false"}  # for True and FALSE; the lookup is in lower case


def toml_hint(text: str, error_message: str) -> str:
    """Return a hint for the parser's error message, or "" if none applies."""
    if text.lstrip().startswith("{"):
        return _JSON
    if "\r" in text.replace("\r\n", ""):
        return OLD_MAC
    match = re.search(r"at line (\d+)", error_message)
    line = text.splitlines()[int(match[1]) - 1].strip() if match else ""
    known = next((hint for pattern, hint in _HINTS if re.search(pattern, line)), "")
    unquoted = None if known else _UNQUOTED_VALUE.fullmatch(line)
    if unquoted and _SECRET.search(line):
        return f"put the value of {unquoted[1]} in quotes"
    return f"write {unquoted[1]} = {_as_toml(unquoted[2])}" if unquoted else known


def _as_toml(value: str) -> str:
    if re.fullmatch(r"0+[0-9]+", value):  # TOML forbids leading zeros
        return value.lstrip("0")
    return _SWITCHES.get(value.lower()) or f'"{value}"'
