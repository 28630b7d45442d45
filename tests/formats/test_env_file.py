"""The ``.env`` files that anchor writes, against the programs that read them.

A value is written so that every reader gets it exactly, or is refused because no quoting does that.
"""

from __future__ import annotations

import io
import random
import re
import string

import pytest

from anchor.cli.importer.readers import read_source
from anchor.formats.json_exports import read_export
from anchor.formats.keys import Keys, RenderError
from anchor.formats.writers import content_of, format_of
from tests.formats.env_readers import READERS, SHELLS, read

pytestmark = pytest.mark.system

SEED = 1
# A shell also gets these in wrong quotes, so they hold no redirection and no path.
PIECES = [*"''\"\\\\$$`{}#= \t\n\r:-!~anx5é\x1b\x85\u2028\ufeff😀", "${", ":-", "\nNEXT=", " #"]
CHARACTERS = sorted({*string.printable, "é"} - {*"<>"})
NEXT = "\n#"  # npm's dotenv can take the quote before this for the end of the previous value


def generated_values():
    generator = random.Random(SEED)
    values = ["", "C:\\temp\\", "C:\\temp", "\\\\host\\share", "it's$5", "it's 5$", "<a> & b"]
    values += ["${A}", "${A:b}", "${A:-b}", "${A:-b", "${A:${B}", "${A${B:c}", "}${A", "${}"]
    values += ["a\r\nb", "a\n\ufeffb", "'\n\ufeff", "\ufdd0", "\uffff", "\U0010fffe", "\ufffd"]
    values += [f"'{first}{second}." for first in "\\$" for second in CHARACTERS]
    values += ["".join(generator.choices(PIECES, k=generator.randint(1, 7))) for _ in range(500)]
    return sorted({*values})


def written(kind, value):
    """Return a file with the variables ``V`` and ``NEXT``, or None if the value is refused."""
    try:
        first = content_of(kind, Keys({b"": {b"v": value.encode()}}))
    except RenderError:
        return None
    return first + content_of(kind, Keys({b"": {b"next": NEXT.encode()}}))


def with_word(word):
    return f"V={word}\nNEXT='{NEXT}'\n".encode()


def word_of_0_11_0(text):
    if re.fullmatch(r"[\w@%+:,./-]*", text, re.ASCII):
        return text
    mark = '"' if "'" in text else "'"
    if mark == '"':
        text = re.sub(r'[$`"\\]', r"\\\g<0>", text)
    return mark + re.sub("(?<=\r)(?=\n)|(?<=\n)(?=\ufeff)", mark * 2, text) + mark


VALUES = generated_values()
ACCEPTED = {value: content for value in VALUES if (content := written(format_of(".env"), value))}
REFUSED = [value for value in VALUES if value not in ACCEPTED]


@pytest.fixture
def read_exactly(tmp_path):
    """Return those pairs of a value and a file's content that all of the readers get right."""

    def select(readers, cases):
        files = {tmp_path / str(number): case for number, case in enumerate(cases)}
        for file, (_, content) in files.items():
            file.write_bytes(content)
        for reader in readers:
            results = zip(files.items(), read(reader, [*files]) if files else (), strict=True)
            files = {
                file: (value, content)
                for (file, (value, content)), found in results
                if found == {"V": value, "NEXT": NEXT}
            }
        return [*files.values()]

    return select


@pytest.mark.parametrize("reader", sorted({*READERS} - {"systemd", *SHELLS}))
def test_a_dotenv_library_gets_each_accepted_value(read_exactly, reader):
    assert dict(read_exactly([reader], ACCEPTED.items())) == ACCEPTED


@pytest.mark.parametrize("reader", ["systemd", *SHELLS])
def test_an_explicit_format_suits_shells_and_systemd(read_exactly, reader):
    contents = {value: written("env", value) for value in VALUES}
    assert contents.items() >= ACCEPTED.items()
    misread = contents.keys() - dict(read_exactly([reader], contents.items()))
    assert misread == ({"\ufdd0", "\uffff", "\U0010fffe"} if reader == "systemd" else set())
    assert misread.isdisjoint(ACCEPTED)


def test_no_quoting_suits_a_refused_value(read_exactly):
    """There is no other candidate, because no escape suits both a shell and npm's dotenv."""
    cases = [(value, with_word(mark + value + mark)) for value in REFUSED for mark in "'\""]
    assert len(REFUSED) > 100
    assert read_exactly(READERS, cases) == []


def test_only_values_that_were_misread_differ_from_the_last_release(read_exactly):
    """Otherwise an upgrade would reload servers, and the hosts of a rollout would disagree."""
    old = {value: with_word(word_of_0_11_0(value)) for value in VALUES}
    changed = [(value, content) for value, content in old.items() if ACCEPTED.get(value) != content]
    assert read_exactly(READERS, changed) == []


def test_import_gets_each_accepted_value():
    keys = Keys({b"": {b"V%d" % n: value.encode() for n, value in enumerate(ACCEPTED)}})
    source = read_source(io.BytesIO(content_of("env", keys)), 1 << 20, kind="env-expand")
    lines = b"".join(source.chunks).splitlines(keepends=True)
    assert read_export(b"", filter(bytes.strip, lines)).keys == keys.keys
