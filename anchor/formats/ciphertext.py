"""Finds encrypted values in the text of a file: anchor's own, and those of other tools.

One of anchor's values is a single word with a distinctive start, so it can be replaced without a
parser, and comments, quotes and line endings stay as they are.
"""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING, NamedTuple

from anchor.conventions.files import KEEP_BYTES, decode, encode_like, is_wide
from anchor.conventions.text import ENCRYPTED_PREFIX, UTF_16_PREFIX, printable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# Writers of JSON may escape / + and =, and those of Java properties escape : and =.
_VALUE = re.compile(
    r"anchor-age-v1\\?:YWdl(?>(?:[A-Za-z0-9+/]++|\\/|\\u002[BbFf])*)(?:\\?=|\\u003[Dd]){0,2}"
)
_ESCAPE = re.compile(r"\\u00(..)|\\")


class Occurrence(NamedTuple):
    """An encrypted value as ``import`` would store it, and the number of its line."""

    value: bytes
    line: int


def find_values(content: bytes) -> Iterator[Occurrence]:
    """Yield the encrypted values of a file. Raises ValueError if they cannot be read."""
    return _occurrences(_text_of(content))


def replace_values(content: bytes, convert: Callable[[Occurrence], bytes]) -> bytes:
    """Return the file with each encrypted value converted. Raises ValueError likewise."""
    text = _text_of(content)
    occurrences = _occurrences(text)
    text = _VALUE.sub(lambda _: convert(next(occurrences)).decode(errors=KEEP_BYTES), text)
    return encode_like(text, content)


def _text_of(content: bytes) -> str:
    # Such a value would keep its old recipients unnoticed. PowerShell's >> appends UTF-16.
    if (ENCRYPTED_PREFIX if is_wide(content) else UTF_16_PREFIX) in content:
        raise ValueError("the file mixes UTF-8 and UTF-16; save all of it as UTF-8")
    try:
        return decode(content, KEEP_BYTES)
    except OSError as error:
        raise ValueError(error.strerror) from None


def _occurrences(text: str) -> Iterator[Occurrence]:
    line, position = 1, 0
    for match in _VALUE.finditer(text):
        line += text.count("\n", position, match.start())
        position = match.end()
        word = _ESCAPE.sub(lambda escape: chr(int(escape[1], 16)) if escape[1] else "", match[0])
        yield Occurrence(word.encode(), line)


class Tool(NamedTuple):
    """Another program that encrypts files. Each match of ``pattern`` contains ``marker``."""

    name: str
    marker: bytes
    pattern: bytes
    command: str

    def advice(self, file: str) -> str:
        """Return how to import the plain text of a file."""
        shown = "FILE" if file == "-" else shlex.quote(printable(file, 200))
        return f"decrypt it first: {self.command.format(shown)}"


_IMPORT = "anchor.pyz import <({}) --recipients-file FILE --format {} ..."
TOOLS = (
    Tool("sops", b"ENC[AES256_GCM,", rb"ENC\[AES256_GCM,data:[^,\s]*+,iv:[\w+/=]++,tag:",
         _IMPORT.format("sops decrypt {}", "FORMAT")),
    Tool("dotenvx", b"encrypted:B", rb"\bencrypted:B[A-Za-z0-9+/]{128}",
         _IMPORT.format("dotenvx get -f {}", "json --flatten")),
    Tool("ansible-vault", b"$ANSIBLE_VAULT;", rb"\A\$ANSIBLE_VAULT;1\.",
         _IMPORT.format("ansible-vault view {}", "yaml --flatten")),
    Tool("ansible-vault", b"$ANSIBLE_VAULT;", rb"!vault \|\s+\$ANSIBLE_VAULT;1\.",
         "ansible localhost -m debug -a var=NAME -e @{} (for each value)"),
)  # fmt: skip


def other_tool(content: bytes) -> Tool | None:
    """Return the other program whose ciphertext is in a value or a file, if there is one."""
    found = (each for each in TOOLS if each.marker in content and re.search(each.pattern, content))
    return next(found, None)
