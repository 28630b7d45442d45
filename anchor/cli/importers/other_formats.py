"""Names the format of a file that ``import`` cannot read, and says what to do with it."""

from __future__ import annotations

import re

from anchor.cli.importers.findings import ImportFormatError
from anchor.system.escaping import printable

SECTION = re.compile(r"""\[\[?[ \t]*(?!(?:true|false|null)\b)([^\W\d][^\]\n]*)\]""")

_FULL_KEYS = "write one line KEY=value for each, with the full key"
_ETCDCTL = "export it again with `etcdctl get --prefix '' -w json`"

_MAGIC_NUMBERS = (
    (rb"\x1f\x8b", "compressed with gzip; unpack it, or pipe it from zcat to `import -`"),
    (rb"\x28\xb5\x2f\xfd|\xfd7zXZ|BZh[1-9]1AY", "compressed; unpack it first"),
    (rb"PK\x03\x04|\xd0\xcf\x11\xe0", "a workbook or a zip archive; save the table as CSV"),
    (rb"\x89anchor", "a backup; restore it with `anchor.pyz snapshot restore`"),
)
_YAML = f"YAML or another list of NAME: value, whose types and nesting are ambiguous; {_FULL_KEYS}"
_NO_HEADER = (
    "a CSV file whose first line does not name the columns key and value; add or correct the "
    "header, as in key,value"
)
_KEY_LIST = (
    "a list of keys, or etcdctl's plain output, in which values can span lines; if it comes from "
    f"etcd, {_ETCDCTL}"
)
# Patterns for the first line that is not a comment. The first match is used.
_FIRST_LINES = (
    (r"```", "a Markdown code block; remove the lines with ```"),
    (r"\+-+\+|\|.*\|$", "a table drawn for display; save it as CSV with the header key,value"),
    (r"<", "XML or HTML; convert it to CSV with the header key,value, or to JSON lines"),
    (r'"[A-Z]\w+" : ', f"the output of `etcdctl -w fields`; {_ETCDCTL}"),
    (r"//|/\*", "JSON with comments; remove the comments"),
    (r"""---|%YAML|- |["']?[\w./-]+["']?:(\s|$)""", _YAML),
    (
        r"[\w./-]+/[\w.-]*:",
        "the output of `consul kv get`, in which values can span lines; use `consul kv export`",
    ),
    (r".*[,;\t]", _NO_HEADER),
    (r"\S+$", _KEY_LIST),
)


def reject_binary(head: bytes) -> None:
    """Raise ImportFormatError if the file starts like a known binary format."""
    for magic, description in _MAGIC_NUMBERS:
        if re.match(magic, head):
            raise ImportFormatError(f"the file is {description}")


def format_error(line: str, number: int, file_name: str) -> ImportFormatError:
    """Return the error for a file whose first significant line is in no supported format."""
    if SECTION.match(line):
        return sections_error(line, number, file_name)
    accepted = "`anchor.pyz help importing` lists the accepted formats"
    if "\0" in line:
        return ImportFormatError(f"the file is not text; {accepted}")
    found = f"line {number} is {printable(line, 60)}"
    for pattern, description in _FIRST_LINES:
        if re.match(pattern, line):
            return ImportFormatError(f"the file looks like {description} ({found})")
    return ImportFormatError(f"the file is not JSON, CSV or a .env file ({found}); {accepted}")


def sections_error(line: str, number: int, file_name: str) -> ImportFormatError:
    """Return the error for a section heading of a TOML or INI file."""
    suffix = file_name.rpartition(".")[2].lower()
    kind = {"toml": "a TOML", "ini": "an INI", "cfg": "an INI"}.get(suffix, "a TOML or INI")
    section = printable(line.partition("]")[0].strip("[ \t"), 40)
    return ImportFormatError(
        f"line {number}: this is {kind} file, and the keys of its section [{section}] could be "
        f"named {section}/NAME or {section}.NAME; remove the section headings and {_FULL_KEYS}"
    )
