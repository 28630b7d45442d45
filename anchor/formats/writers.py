r"""Renders keys as JSON, YAML, a ``.env`` file, Java properties or the files of a directory.

Each format's own reader gets the exact values back, and so does ``import --prefix PREFIX`` with:

==============  ==============================================================================
``json``        ``--format json --flatten``
``yaml``        ``--format yaml --flatten``
``properties``  ``--format properties``
``dir``         no option
``env``         ``--format env-expand``. The names return as variables. It may refuse a value
                with ``\r`` or a byte order mark, which only a shell reads exactly.
==============  ==============================================================================

With ``--typed``, ``import`` cannot tell an object in a value from nested keys.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, TypeAlias

from anchor.conventions.text import printable
from anchor.delivery.target import DeliveryError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from anchor.delivery.source import Input

FORMATS = ("json", "yaml", "env", "properties", "dir")
TYPED_FORMATS = ("json", "yaml")


_SUFFIXES = {each: each for each in FORMATS if each != "dir"} | {"yml": "yaml"}
_MAX_DEPTH = 63  # that ``import`` reads
_MAX_FILE_NAME_BYTES = 255
_MAX_YAML_NAME_BYTES = 1000  # An implicit key has at most 1024 characters (YAML 1.2, 7.4.2).

_Tree: TypeAlias = "dict[str, str | _Tree]"


def format_of(path: str | os.PathLike[str]) -> str | None:
    """Return the format that a destination's name implies. A final slash means a directory."""
    if os.fspath(path).endswith("/"):
        return "dir"
    name = PurePath(path).name.lower()
    _, dot, suffix = name.rpartition(".")
    return (_SUFFIXES.get(suffix) if dot else None) or ("env" if name[:5] == ".env." else None)


def render(kind: str, keys: Input, *, typed: bool = False) -> bytes | dict[str, bytes]:
    """Return a file's content, or for ``dir`` the files by relative path. Raises DeliveryError."""
    if kind == "dir":
        return _files(keys)
    if kind == "env":
        lines = [
            f"{variable}={_shell_word(text_of(keys, name))}"
            for variable, name in variables_of(keys).items()
        ]
    elif kind == "properties":
        lines = [_property(name_of(keys, name), text_of(keys, name)) for name in keys.keys]
    elif kind == "json":
        lines = [_json_object(_tree(keys, json_text if typed else quote), "")]
    else:
        lines = [*_yaml_lines(_tree(keys, yaml_text if typed else quote), "")] or ["{}"]
    return "".join(f"{line}\n" for line in lines).encode()


def shown_key(keys: Input, name: bytes) -> str:
    """Return the full key of a relative name, for a message."""
    return f"'{printable(keys.key_of(name).decode(errors='surrogateescape'), 300)}'"


def _unfit(keys: Input, name: bytes, reason: str) -> DeliveryError:
    return DeliveryError(f"the key {shown_key(keys, name)} {reason}")


def name_of(keys: Input, name: bytes) -> str:
    """Return a relative name as text. Raises DeliveryError."""
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise _unfit(keys, name, "has a name that is not UTF-8; rename it") from None


def text_of(keys: Input, name: bytes) -> str:
    """Return a value as text. Raises KeyError or DeliveryError."""
    try:
        return keys.keys[name].decode()
    except UnicodeDecodeError:
        reason = "has a value that is not UTF-8; encode it, or use --format dir"
        raise _unfit(keys, name, reason) from None


def _check_nesting(keys: Input, name: bytes) -> None:
    parts = name.split(b"/")
    if len(parts) > _MAX_DEPTH:
        raise _unfit(keys, name, f"is nested more than {_MAX_DEPTH} levels deep; rename it")
    for parent in (b"/".join(parts[:count]) for count in range(1, len(parts))):
        if parent in keys.keys:
            raise _unfit(
                keys, parent,
                f"has a value, so {shown_key(keys, name)} cannot be nested in it; rename one, or "
                "use --format properties",
            )  # fmt: skip


# --------------------------------------------------------------------- dir


def _files(keys: Input) -> dict[str, bytes]:
    for name in keys.keys:
        for part in name.split(b"/"):
            if not part:
                reason = "is empty, or has a / at its start, at its end or after another"
            elif part in {b".", b".git"} or part.startswith(b".."):  # ``import`` skips these too
                reason = f"has the reserved part '{printable(os.fsdecode(part), 40)}'"
            elif b"\0" in part or len(part) > _MAX_FILE_NAME_BYTES:
                reason = f"has a NUL byte, or a part of more than {_MAX_FILE_NAME_BYTES} bytes"
            else:
                continue
            advice = "rename it, or change the prefix"
            raise _unfit(keys, name, f"cannot be a file: its relative name {reason}; {advice}")
        _check_nesting(keys, name)
    return {os.fsdecode(name): value for name, value in keys.keys.items()}


# --------------------------------------------------------------------- env


def variable_name(name: bytes) -> str:
    """Return ``DB_HOST`` for ``db/host``. The result may be empty or start with a digit."""
    return re.sub(rb"[^A-Z0-9]", b"_", name.upper()).decode()


def variables_of(keys: Input) -> dict[str, bytes]:
    """Return the relative name that sets each variable. Raises DeliveryError.

    A later prefix overrides a variable of an earlier one, also if it spells the name differently.
    """
    variables: dict[str, bytes] = {}
    for prefix, names in keys.prefixes.items():
        own: dict[str, bytes] = {}
        for name in sorted(names):
            variable = variable_name(name)
            if (other := own.setdefault(variable, name)) != name:
                both = " and ".join(
                    f"'{printable(os.fsdecode(prefix + each), 300)}'" for each in (other, name)
                )
                raise DeliveryError(f"the keys {both} would both set {variable}; rename one")
        variables |= own
    for variable, name in variables.items():
        if not (variable.isidentifier() and name.isascii()):
            reason = "its relative name is empty, starts with a digit or is not ASCII"
            raise _unfit(keys, name, f"cannot be a variable: {reason}; rename it")
        if b"\0" in keys.keys[name]:
            raise _unfit(keys, name, "cannot be a variable: its value has a NUL byte; encode it")
    return dict(sorted(variables.items()))


def _shell_word(text: str) -> str:
    """Quote a value for ``sh``, in the forms that systemd and the dotenv libraries also read."""
    if re.fullmatch(r"[\w@%+:,./-]*", text, re.ASCII):
        return text
    mark = '"' if "'" in text else "'"
    if mark == '"':
        text = re.sub(r'[$`"\\]', r"\\\g<0>", text)
    # Reopening the quotes keeps a reader from taking these for a line ending or a file's start.
    return mark + re.sub("(?<=\r)(?=\n)|(?<=\n)(?=\ufeff)", mark * 2, text) + mark


# --------------------------------------------------------------------- properties

_PROPERTY_ESCAPES = {"\t": r"\t", "\n": r"\n", "\f": r"\f", "\r": r"\r"}


def _property(name: str, value: str) -> str:
    """Return a line in ASCII, which Java reads alike as ISO 8859-1 and as UTF-8."""

    def escape(match: re.Match[str]) -> str:
        if " " <= match[0] <= "~":
            return f"\\{match[0]}"
        units = match[0].encode("utf-16-be").hex(" ", 2).split()
        return _PROPERTY_ESCAPES.get(match[0]) or "".join(f"\\u{unit}" for unit in units)

    name = re.sub(r"[^!-~]|[\\:=#!]", escape, name)
    return name + "=" + re.sub(r"[^ -~]|\\|^ ", escape, value)


# --------------------------------------------------------------------- json and yaml


class _Number(str):
    """The text of a JSON number, which a float would round."""

    __slots__ = ()


def quote(text: str) -> str:
    """Return a string that JSON and YAML read alike."""
    quoted = json.dumps(text, ensure_ascii=False)
    # YAML forbids these characters, or reads them as line breaks.
    return re.sub(
        "[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]", lambda match: f"\\u{ord(match[0]):04x}", quoted
    )


def json_text(text: str) -> str:
    """Return text that is valid JSON on one line, and any other text as a string."""
    return _typed(text, str, quote)


def yaml_text(text: str) -> str:
    """Like ``json_text``, in the spelling for which YAML 1.1 and 1.2 give the same value."""
    return _typed(text, _yaml_number, _yaml_name)


def _typed(text: str, number: Callable[[str], str], name: Callable[[str], str]) -> str:
    def inline(value: Any) -> str:  # noqa: ANN401 - any JSON value
        if isinstance(value, list):
            return f"[{', '.join(map(inline, value))}]"
        if isinstance(value, dict):
            return f"{{{', '.join(f'{name(key)}: {inline(each)}' for key, each in value.items())}}}"
        if isinstance(value, str):
            return number(value) if isinstance(value, _Number) else quote(value)
        return json.dumps(value, allow_nan=False)

    try:
        written = inline(json.loads(text, parse_int=_Number, parse_float=_Number))
        written.encode()  # fails for half of a surrogate pair
    except (ValueError, RecursionError):
        return quote(text)
    return written


def _yaml_number(text: str) -> str:
    """YAML 1.1 reads ``1e3`` as a string, and needs ``1.0e+3``."""
    mantissa, _, exponent = text.lower().partition("e")
    if not exponent:
        return text
    sign = "" if exponent[0] in "+-" else "+"
    return f"{mantissa}{'' if '.' in mantissa else '.0'}e{sign}{exponent}"


def _yaml_name(name: str) -> str:
    is_word = name.lower() in {"y", "n", "yes", "no", "on", "off", "true", "false", "null"}
    is_plain = re.fullmatch(r"[A-Za-z][\w.-]*", name, re.ASCII) and not is_word
    written = name if is_plain else quote(name)
    return f"? {written}" if len(written.encode()) > _MAX_YAML_NAME_BYTES else written


def _tree(keys: Input, write: Callable[[str], str]) -> _Tree:
    """Nest the names at ``/``. The leaves are the values as they are to be written."""
    root: dict[str, Any] = {}
    for name in keys.keys:
        _check_nesting(keys, name)
        *parents, last = name_of(keys, name).split("/")
        members = root
        for parent in parents:
            members = members.setdefault(parent, {})
        members[last] = write(text_of(keys, name))
    return root


def _json_object(tree: _Tree, indent: str) -> str:
    inner = f"{indent}  "
    members = ",\n".join(
        f"{inner}{quote(name)}: {each if isinstance(each, str) else _json_object(each, inner)}"
        for name, each in tree.items()
    )
    return f"{{\n{members}\n{indent}}}" if tree else "{}"


def _yaml_lines(tree: _Tree, indent: str) -> Iterator[str]:
    for name, member in tree.items():
        start = _yaml_name(name)
        start = f"{indent}{start}\n{indent}:" if start[0] == "?" else f"{indent}{start}:"
        if isinstance(member, str):
            yield f"{start} {member}"
        else:
            yield start
            yield from _yaml_lines(member, f"{indent}  ")
