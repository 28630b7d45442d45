"""Encrypted values in the text of a file."""

import pytest

from anchor.conventions.text import ENCRYPTED_PREFIX
from anchor.formats.ciphertext import find_values, other_tool, replace_values

OLD = f"{ENCRYPTED_PREFIX.decode()}a+b/c=="


@pytest.mark.parametrize("encoding", ["utf-8", "latin-1", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("text", ["# é\r\nA={}\r\n", "\na: '{}' # anchor-age-v1:...", "\n{}"])
def test_only_the_value_is_replaced(text, encoding):
    content = text.format(OLD).encode(encoding)
    assert list(find_values(content)) == [(OLD.encode(), 2)]
    assert replace_values(content, lambda _: b"new") == text.format("new").encode(encoding)


@pytest.mark.parametrize(
    ("character", "escape"),
    [("/", r"\/"), ("+", r"\u002B"), ("=", r"\u003d"), ("=", r"\="), (":", r"\:")],
)
def test_the_escapes_of_other_writers_are_understood(character, escape):
    content = f'"{OLD.replace(character, escape)}\\n"'.encode()
    assert list(find_values(content)) == [(OLD.encode(), 1)]
    assert replace_values(content, lambda _: b"new") == rb'"new\n"'


def test_a_value_ends_with_its_padding():
    assert replace_values(f"{OLD}/shop".encode(), lambda _: b"new") == b"new/shop"


@pytest.mark.parametrize(
    ("content", "command"),
    [
        (b"ENC[AES256_GCM,data:AAAA,iv:AA==,tag:AA==,type:str]", "sops decrypt"),
        (b"encrypted:B" + b"A" * 131, "dotenvx get"),
        (b"$ANSIBLE_VAULT;1.1;AES256\n3132", "ansible-vault view"),
        (b"a: !vault |\r\n  $ANSIBLE_VAULT;1.2;AES256;prod\r\n  3132", "ansible localhost"),
    ],
)
def test_other_tools_are_recognized(content, command):
    assert command in other_tool(content).advice("file")


@pytest.mark.parametrize("content", [b"encrypted:Bucket", b"ENC(abc)", b"grep '$ANSIBLE_VAULT;1.'"])
def test_similar_text_is_no_ciphertext(content):
    assert other_tool(content) is None


def test_each_value_knows_its_line():
    content = f"{OLD} {OLD}\n\n{OLD}\n{OLD}".encode()
    assert [each.line for each in find_values(content)] == [1, 1, 3, 4]
    assert replace_values(content, lambda each: b"%d" % each.line) == b"1 1\n\n3\n4"
