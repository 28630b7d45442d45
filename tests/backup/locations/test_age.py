"""Streams in the age format."""

from __future__ import annotations

import itertools
import random
import subprocess
import threading

import pytest

from anchor.backup.locations import age
from anchor.cli.options import value_types
from tests.support.backup.location_keys import age_program, new_identity

CONTENT = random.Random(1).randbytes(200_000)


@pytest.fixture
def key(tmp_path):
    """A public key and its identities."""
    return new_identity(tmp_path / "key"), age.load_identities(tmp_path / "key")


def pieces(data, size=7000):
    return [data[:3], b"", *(data[start : start + size] for start in range(3, len(data), size))]


@pytest.mark.parametrize("size", [0, 65_536, len(CONTENT)])
def test_any_recipient_can_decrypt(key, tmp_path, size):
    recipients = [new_identity(tmp_path / "other"), key[0]]
    encrypted = b"".join(age.encrypt(pieces(CONTENT[:size]), recipients))
    assert encrypted.startswith(age.MAGIC)
    for identities in (key[1], age.load_identities(tmp_path / "other")):
        assert b"".join(age.decrypt(pieces(encrypted), identities)) == CONTENT[:size]


def test_plain_data_passes_unchanged(key):
    assert b"".join(age.decrypt(age.encrypt(pieces(CONTENT), ()), key[1])) == CONTENT


def test_streams_read_little_ahead_and_end_their_threads(key):
    threads, counter = set(threading.enumerate()), itertools.count()
    encrypted = age.encrypt((bytes(65_536) for _ in counter), [key[0]])
    decrypted = age.decrypt(encrypted, key[1])
    assert sum(map(len, itertools.islice(decrypted, 20))) == 20 * 65_536
    assert next(counter) < 25
    decrypted.close()
    encrypted.close()
    assert set(threading.enumerate()) <= threads


def test_exception_of_the_source_is_passed_on(key):
    def source():
        yield CONTENT
        raise KeyError("source")

    with pytest.raises(KeyError, match="source"):
        list(age.decrypt(age.encrypt(source(), [key[0]]), key[1]))


def test_wrong_key_and_damage_are_told_apart(key, tmp_path):
    encrypted = b"".join(age.encrypt([CONTENT], [key[0]]))
    new_identity(tmp_path / "other")
    with pytest.raises(age.WrongKeyError, match="pass the private key with --identity"):
        list(age.decrypt([encrypted], ()))
    with pytest.raises(age.WrongKeyError, match="for another key"):
        list(age.decrypt([encrypted], age.load_identities(tmp_path / "other")))
    for damaged in (encrypted[:30], encrypted[:-1], encrypted[:-3408], encrypted + b"x"):
        with pytest.raises(age.DecryptionError, match="truncated or was altered"):
            list(age.decrypt([damaged], key[1]))


@pytest.mark.parametrize("text", ["", "age1public", "AGE-SECRET-KEY-1TYPO"])
def test_invalid_identity_file_is_not_quoted(tmp_path, text):
    (tmp_path / "key").write_text(text)
    with pytest.raises(age.DecryptionError, match=r"not an age identity|line 1") as caught:
        age.load_identities(tmp_path / "key")
    assert "TYPO" not in str(caught.value)


@pytest.mark.system
def test_keys_and_files_of_the_standard_tool_are_accepted(tmp_path):
    keygen, identity = age_program("age-keygen"), tmp_path / "key"
    subprocess.run([keygen, "-o", identity], check=True)
    (public,) = value_types.recipients(subprocess.check_output([keygen, "-y", identity], text=True))
    encrypted = subprocess.check_output([age_program(), "-r", public], input=CONTENT)
    assert b"".join(age.decrypt([encrypted], age.load_identities(identity))) == CONTENT
