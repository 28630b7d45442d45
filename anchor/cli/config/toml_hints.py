"""What people write where TOML is wanted, and how it becomes that."""

from __future__ import annotations

import re

from anchor.api.kv.format_hints import OLD_MAC, is_utf_16

_UTF_16 = "it is UTF-16, as Windows writes it; save it as UTF-8"
_JSON = 'it is JSON; a setting is written id = "node1", one a line'
# What a line that cannot be read looks like, and what helps; the first that fits.
_CURES = (
    ("[\u201c\u201d\u201e\u2018\u2019]", "these are typographic quotes; write \" or '"),
    ("\u00a0", "there is a no-break space; type a blank in its place"),
    ("^```|^//", "that line is no setting; leave it out"),
    (r"\\", "a backslash is an escape; put the text in single quotes"),
    (r"^[\w-]+\s*:", 'a setting is written with =, like id = "node1"'),
    (
        r"[\w-]+\s*=\s*([\"'])[^\"']*\1\s*,?\s*[\"']",
        'several stand in a list: ["host1:7001", "host2:7001"]',
    ),
)
_BARE = re.compile(r"([\w-]+)\s*=\s*([^\"'\[{\s#][^\"'#]*?)\s*(?:#.*)?")
_SWITCHES = {"yes": "true", "on": "true", "no": "false", "off": "false"}
_SWITCHES |= {"true": "true", "false": "false"}  # in capitals


def cure_of(content: bytes, complaint: str) -> str:
    """Say what helps where a file is no TOML, for which the parser gave a line; or nothing."""
    if is_utf_16(content):
        return _UTF_16
    text = content.decode("utf-8-sig", "replace")
    if text.lstrip().startswith("{"):
        return _JSON
    if "\r" in text.replace("\r\n", ""):
        return OLD_MAC
    found = re.search(r"at line (\d+)", complaint)
    line = text.splitlines()[int(found[1]) - 1].strip() if found else ""
    known = next((cure for looks, cure in _CURES if re.search(looks, line)), "")
    bare = None if known else _BARE.fullmatch(line)
    return f"write {bare[1]} = {_as_toml(bare[2])}" if bare else known


def _as_toml(value: str) -> str:
    if re.fullmatch(r"0+[0-9]+", value):  # a number has no zero in front
        return value.lstrip("0")
    return _SWITCHES.get(value.lower()) or f'"{value}"'
