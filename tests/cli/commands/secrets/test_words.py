"""Which stored values count as one whole ciphertext."""

import pytest

from anchor.client import DecryptionError
from anchor.client.encryption import decrypt, encrypt, new_key_pair
from anchor.conventions.text import describe_unusable_secret

PRIVATE, PUBLIC = new_key_pair()


@pytest.fixture
def identity(tmp_path):
    (file := tmp_path / "key").write_text(PRIVATE)
    return file


@pytest.fixture(params=[0, 1, 2])
def word(request):
    """An empty secret with this much padding. The length of age's header is random."""
    words = iter(lambda: encrypt(b"", [PUBLIC]).decode(), None)
    return next(each for each in words if each.count("=") == request.param)


@pytest.mark.parametrize("rest", ["@db/shop", "/shop", ":5432", ":{}"])
@pytest.mark.parametrize("padding", ["=", r"\=", "\n="])
def test_text_that_continues_the_word_is_an_error(word, identity, rest, padding):
    value = (word.replace("=", padding) + rest.format(word)).encode()
    assert "other text follows" in describe_unusable_secret(value)
    with pytest.raises(DecryptionError, match="other text follows"):
        decrypt("k", value, identity)


@pytest.mark.parametrize("rest", [" # rotated, a=b", '",', "\0", r"\n", "\n{}"])
def test_a_remark_after_the_padding_is_reported_but_still_decrypts(word, identity, rest):
    value = (word + rest.format(word)).encode()
    assert "other text follows" in describe_unusable_secret(value)
    if word.endswith("="):
        assert decrypt("k", value, identity) == b""


def test_white_space_and_escapes_are_no_other_text(word, identity):
    escaped = word.replace("/", r"\/").replace("=", r"\=")
    for text in word, f"{word}\n", f"{word} \r\n", f"{word[:76]}\n{word[76:]}", escaped:
        assert describe_unusable_secret(text.encode()) is None
        assert decrypt("k", text.encode(), identity) == b""


def test_a_line_break_in_the_start_is_reported(word):
    assert describe_unusable_secret(f"{word[:30]}\n{word[30:]}".encode())


def test_every_truncation_of_an_empty_secret_is_reported(word):
    for size in range(len("anchor-age-v1:YWdl"), len(word)):
        assert "truncated" in describe_unusable_secret(word[:size].encode())
