"""Detects the format of an ``import`` file and converts it to JSON lines.

Formats that may be larger than memory are converted as a stream, so an error can follow any number
of valid lines. To write nothing in that case, read the file twice: pass the first conversion to
``validation.validate``, and send the second.
"""

from __future__ import annotations

import json
import re
from contextlib import nullcontext
from dataclasses import dataclass
from itertools import chain
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from anchor.conventions.text import printable
from anchor.etcd.snapshot.bbolt import is_bbolt
from anchor.formats.csv_table import Header, convert_csv, find_header
from anchor.formats.directory import convert_directory
from anchor.formats.documents import MAX_BYTES, as_plain_json, convert_document, convert_trees
from anchor.formats.env_file import ASSIGNMENT, ENV_FORMATS, IGNORED_LINE, read_env
from anchor.formats.ini import INI_FORMATS, IniReader, looks_like_ini
from anchor.formats.json_exports import (
    ETCD_START,
    FIELDS,
    JsonConverter,
    is_response,
    starts_with_other_names,
)
from anchor.formats.keys import USE_RAW
from anchor.formats.profiles import check_has_documents
from anchor.formats.properties import has_profiles, read_properties
from anchor.formats.repeated_names import last_values
from anchor.formats.text import (
    SECTION,
    Findings,
    ImportFormatError,
    as_utf8,
    decode_line,
    format_error,
    reject_binary,
)
from anchor.formats.typed import convert_typed
from anchor.formats.writers import TYPED_FORMATS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from typing import BinaryIO

    from anchor.cli.importer.etcd_snapshot import ProgressFactory

FORMATS = ("csv", *ENV_FORMATS, "ini", *INI_FORMATS, "json", "jsonl", "properties", "toml", "yaml")
"""``json`` is one object of names and values, and ``jsonl`` any sequence of keys in JSON."""

_SUFFIXES = {f".{each}": each for each in ("ini", "properties", "toml", "yaml")}
_SUFFIXES |= {".cfg": "ini", ".cnf": "ini", ".editorconfig": "ini", ".yml": "yaml"}
_SUFFIXES |= dict.fromkeys((".csv", ".env", ".json", ".jsonl", ".ndjson", ".tsv"), "")  # by content
_MIN_HEAD_BYTES = 4096
_MAX_TITLE_LINES = 20
_EXAMINED_CHARACTERS = 2000  # of each line, to detect the format


@dataclass(frozen=True, slots=True)
class ImportSource:
    """An import file as chunks of whole JSON lines. Iterating may raise ImportFormatError."""

    chunks: Iterator[bytes]
    findings: Findings
    """Complete once all chunks were read."""
    unit: str = "line"
    """What one JSON line represents in the file: such as a "line", or a snapshot's "key"."""
    is_json_lines: bool = False
    """Whether the file can be cut at any line."""
    total_bytes: int | None = None
    """The expected total size of the lines, if it differs much from the file size."""
    is_table: bool = False
    """Whether the format is CSV or properties, in which a store with any names can be exported."""

    @property
    def is_export(self) -> bool:
        """Whether the file is a copy of a store's keys, unlike a file that a person has written."""
        return self.is_json_lines or self.unit in {"element", "key"}


def read_source(  # noqa: PLR0913 - the file and the flags of ``import``
    file: BinaryIO,
    size: int,
    name: str = "",
    *,
    allow_empty_values: bool = False,
    kind: str = "",
    flatten: bool = False,
    is_strict: bool = False,
    is_consul: bool = False,
    documents: str = "",
    progress: ProgressFactory = lambda *_: nullcontext(lambda _: None),
) -> ImportSource:
    """Return a file's content in chunks of about ``size`` bytes. Raises ImportFormatError.

    Without a ``kind`` from FORMATS, the content decides the format, and ``name`` distinguishes
    formats that look alike. Every file of ``NAME=value`` lines is read as ``.env``, unless
    ``is_strict``. With ``is_consul``, the values in a JSON array are Base64.
    """
    head = file.read(max(size, _MIN_HEAD_BYTES))
    is_cut = len(head) >= max(size, _MIN_HEAD_BYTES)
    if is_bbolt(head):
        return _read_snapshot(file, size, progress)
    reject_binary(head)
    head, rest = as_utf8(head, iter(lambda: file.read(size), b""))
    chunks: Iterator[bytes] = chain(
        (head[at : at + size] for at in range(0, len(head), size)), rest
    )
    head, chunks = _without_json_extensions(head, chunks, size, name, kind)
    text, findings = head.decode(errors="replace"), Findings()
    text = text.rstrip(" \t\r") if is_cut else text  # The last line may continue.
    lines = [line[:_EXAMINED_CHARACTERS] for line in text.split("\n")]
    is_named = bool(kind)
    kind = kind or _detect(text, lines, name, flatten=flatten, is_strict=is_strict or flatten)
    check_has_documents(kind, documents)
    is_named_json_lines = is_named or name.lower().endswith((".jsonl", ".ndjson"))
    if kind == "jsonl" and not is_named_json_lines and _may_be_one_object(text.strip()):
        content, chunks = _peek(chunks)
        kind = "json" if _is_object_of_names(content, flatten=flatten) else kind
    if kind == "jsonl":
        in_base64 = False if is_named else (is_consul or None)
        converter = JsonConverter(
            findings, allow_empty_values=allow_empty_values, arrays_in_base64=in_base64
        )
        if _is_json_document(text.lstrip()):
            return ImportSource(_in_chunks(converter.documents(chunks), size), findings, "element")
        return ImportSource(converter.lines(chunks), findings, is_json_lines=True)
    if kind == "csv":
        if (header := _header_in(lines)) is None:
            raise ImportFormatError("no line names the columns key and value; add such a header")
        converted = convert_csv(chunks, header, findings)
    elif kind in ENV_FORMATS:
        converted = last_values(read_env(chunks, name, kind), findings)
    elif kind.startswith("ini"):
        text = _whole_text(chunks)
        reader = IniReader(text, kind if is_named else "", name, findings)
        converted = convert_trees("ini", lambda: [reader.read()], flatten=flatten)
        return ImportSource(_in_chunks(converted, size), findings, "value")
    elif kind == "properties":
        converted = last_values(read_properties(_whole_text(chunks), documents), findings)
    else:
        text = _whole_text(chunks)
        converted = convert_document(kind, text, flatten=flatten, documents=documents)
        return ImportSource(_in_chunks(converted, size), findings, "value")
    is_table = kind in {"csv", "properties"}
    return ImportSource(_in_chunks(converted, size), findings, is_table=is_table)


def read_typed(
    file: BinaryIO, size: int, name: str = "", *, kind: str = "", documents: str = ""
) -> ImportSource:
    """Like ``read_source``, for ``--typed``: the file is a document, and never an export."""
    head, findings = file.read(max(size, _MIN_HEAD_BYTES)), Findings()
    reject_binary(head)
    head, rest = as_utf8(head, iter(lambda: file.read(size), b""))
    text = _whole_text(chain([head], rest))
    kind = kind or _format_in_name(name) or _document_format(text, name)
    if kind not in TYPED_FORMATS:
        raise ImportFormatError(
            f"--typed applies to JSON, YAML and TOML, but the file was read as {kind}; omit it, or "
            f"pass --format; {USE_RAW}"
        )
    check_has_documents(kind, documents)
    if kind == "json":
        text = as_plain_json(text.encode()).decode()
    return ImportSource(_in_chunks(convert_typed(kind, text, documents), size), findings, "value")


def _document_format(text: str, name: str) -> str:
    if name.lower().endswith(".json") or re.match(r"\s*(\{|/[/*])", text):
        return "json"
    lines = [line[:_EXAMINED_CHARACTERS] for line in text.split("\n")]
    return _detect(text, lines, name, flatten=True, is_strict=True)


def read_directory(path: Path, size: int) -> ImportSource:
    """Return the files below a directory, like ``read_source``."""
    findings = Findings()
    return ImportSource(_in_chunks(convert_directory(path, findings), size), findings, "file")


def _detect(text: str, lines: list[str], name: str, *, flatten: bool, is_strict: bool) -> str:
    """Return the format of a file that starts with this text, or ``jsonl`` for any JSON."""
    named = _format_in_name(name) or ("properties" if has_profiles(text) else None)
    number, first = _first_significant(lines)
    is_env = ASSIGNMENT.match(first) is not None
    has_sections = any(SECTION.match(line.strip()) for line in lines)
    if not text.strip() or (first[:1] in {"{", "["} and not SECTION.match(first)):
        return named if named and text.strip() and not _starts_with_keys(text) else "jsonl"
    if named in {None, "ini"} and looks_like_ini(name, text, has_ini_suffix=bool(named)):
        return "ini"
    is_list_of_assignments = is_env and not has_sections
    if named == "ini":
        named = named if has_sections or flatten else None
    elif named in {"toml", "yaml"} and is_list_of_assignments and not is_strict:
        named = None
    if named or re.match(r"---|%YAML", first):
        return named or "yaml"
    may_be_table = _is_separator_line(first) if is_env else not first.startswith("```")
    if may_be_table and _header_in(lines):
        return "csv"
    if is_env or not first:
        if is_strict and "env" not in PurePath(name).name.lower():
            _check_env_is_unambiguous(text.split("\n"))
        return "env"
    raise format_error(first, number)


def _format_in_name(name: str) -> str | None:
    """Return the format of the last known suffix, also in a.yml.example or php.ini-production."""
    suffixes = re.findall(r"\.[a-z]+", PurePath(name).name.lower())
    return next((_SUFFIXES[each] for each in reversed(suffixes) if each in _SUFFIXES), "") or None


def _header_in(lines: list[str]) -> Header | None:
    return find_header(lines[: _first_significant(lines)[0] + _MAX_TITLE_LINES])


def _starts_with_keys(text: str) -> bool:
    """Return whether text starts with JSON that may hold keys, whatever the file is named."""
    try:
        first = json.JSONDecoder().raw_decode(text.lstrip())[0]
    except ValueError, RecursionError:
        return re.match(r'[\s[]*\{\s*"(key|delete|header)"', text, re.IGNORECASE) is not None
    return isinstance(first, dict) or all(isinstance(each, dict) for each in first)


def _check_env_is_unambiguous(lines: list[str]) -> None:
    for number, line in enumerate(lines, 1):
        if line.startswith("export "):
            return
        if ASSIGNMENT.match(line) and re.search(r"""^[^=]*=\s*["']|[ \t]\r?$""", line):
            raise ImportFormatError(
                f"line {number}: a .env file drops quotes and trailing spaces, and Java properties "
                "keep them; pass --format env or --format properties"
            )


def _peek(chunks: Iterator[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Return the content up to just beyond the size of a document, and all chunks again."""
    read, size_bytes = [], 0
    while size_bytes <= MAX_BYTES and (chunk := next(chunks, None)) is not None:
        read.append(chunk)
        size_bytes += len(chunk)
    return b"".join(read), chain(read, chunks)


def _without_json_extensions(
    head: bytes, chunks: Iterator[bytes], size: int, name: str, kind: str
) -> tuple[bytes, Iterator[bytes]]:
    """Return the head and all chunks, without comments and trailing commas in one JSON document."""
    kind = kind or _format_in_name(name) or "json"
    if kind not in {"json", "jsonl"} or not re.match(rb"\s*(/[/*]|\{|\[\s*[{/])", head):
        return head, chunks
    plain = as_plain_json(head)
    start = plain.partition(b"/*")[0].decode(errors="replace").strip()  # may end in a comment
    if not (_may_be_one_object(start) or (start.startswith("[") and plain != head)):
        return head, chunks
    content, chunks = _peek(chunks)
    if len(content) > MAX_BYTES:
        return plain, chunks
    plain = as_plain_json(content)
    return plain[: len(head)], (plain[at : at + size] for at in range(0, len(plain), size))


def _whole_text(chunks: Iterator[bytes]) -> str:
    content, _ = _peek(chunks)
    if len(content) > MAX_BYTES:
        raise ImportFormatError(f"the file exceeds {MAX_BYTES >> 20} MiB; convert it to JSON lines")
    try:
        return content.decode()
    except UnicodeDecodeError as error:
        return decode_line(content, content.count(b"\n", 0, error.start) + 1)  # which raises


def _may_be_one_object(head: str) -> bool:
    """Return False if the start of a file rules out ``_is_object_of_names``, which reads it all."""
    if not head.startswith("{") or re.match(r'\{\s*"header"\s*:\s*\{[^}]*\}\s*,\s*"kvs"', head):
        return False
    try:
        return json.JSONDecoder().raw_decode(head)[1] == len(head)
    except json.JSONDecodeError as error:  # The object may continue beyond the head.
        return "\n" not in head[error.pos :]
    except ValueError, RecursionError:
        return False


def _is_object_of_names(content: bytes, *, flatten: bool) -> bool:
    """Return whether JSON is one object whose members are keys, and no export or single key."""
    try:
        members = json.loads(content)
    except ValueError, RecursionError:
        # The reader of JSON lines reports any other fault.
        return len(content) > MAX_BYTES and starts_with_other_names(content)
    names = {name.lower() for name in members}
    is_etcd = "kvs" in names or (
        isinstance(members.get("header"), dict) and "revision" in members["header"]
    )
    is_nested = any(isinstance(each, dict | list) for each in members.values())
    if not names or (flatten and is_nested):
        return not is_etcd
    if is_etcd or {"action", "node"} <= names or ("header" in names and is_nested):
        return False
    if names.isdisjoint({"key", "delete"}) and not {"name", "value"} <= names:
        return True
    is_one_key = names <= FIELDS and not names.isdisjoint({"value", "delete"})
    if is_one_key or not names.isdisjoint({"flags", "mod_revision", "create_revision"}):
        return False
    fault = (
        f'there is no field "{printable(min(others), 40)}"'
        if (others := names - FIELDS)
        else 'it has no "value"'
    )
    raise ImportFormatError(
        f"the object could describe one key, but {fault}; correct that, or pass --format json to "
        "import each member as a key"
    )


def _first_significant(lines: Iterable[str]) -> tuple[int, str]:
    """Return the number and text of the first line that is neither empty nor a comment."""
    numbered = enumerate(map(str.strip, lines), 1)
    return next((each for each in numbered if not IGNORED_LINE.match(each[1])), (0, ""))


def _is_separator_line(line: str) -> bool:
    return line.lower().startswith("sep=") and len(line) <= len("sep=,")


def _read_snapshot(file: BinaryIO, size: int, progress: ProgressFactory) -> ImportSource:
    from anchor.cli.importer.etcd_snapshot import Snapshot  # noqa: PLC0415 - imports protobuf

    snapshot, findings = Snapshot(file, progress), Findings(is_etcd=True)
    lines = _in_chunks(snapshot.lines(findings), size)
    return ImportSource(lines, findings, "key", total_bytes=snapshot.total_bytes)


def _is_json_document(text: str) -> bool:
    """Return whether the text is an array, etcd's JSON, or objects that are not one per line."""
    if text.startswith("[") or ETCD_START.match(text):
        return True
    line, has_newline, _ = text.partition("\n")
    try:
        fields = json.loads(line)
    except json.JSONDecodeError as error:
        has_second_object = error.msg == "Extra data" and error.doc[error.pos] == "{"
        is_unfinished = bool(has_newline) and error.pos >= len(error.doc.rstrip())
        is_long_response = not has_newline and line.startswith('{"action"')
        return line.startswith("{") and (has_second_object or is_unfinished or is_long_response)
    except ValueError, RecursionError:
        return False
    return isinstance(fields, dict) and is_response(fields)


def _in_chunks(lines: Iterable[bytes], size: int) -> Iterator[bytes]:
    """Join lines into chunks of about ``size`` bytes, yielding the partial one before an error."""
    chunk: list[bytes] = []
    size_bytes = 0
    failure: ImportFormatError | None = None
    try:
        for line in lines:
            chunk.append(line)
            size_bytes += len(line)
            if size_bytes >= size:
                yield b"".join(chunk)
                chunk, size_bytes = [], 0
    except ImportFormatError as error:
        failure = error
    if chunk:
        yield b"".join(chunk)
    if failure is not None:
        raise failure
