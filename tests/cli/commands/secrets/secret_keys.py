"""People with key pairs, and a secret of theirs."""

from types import SimpleNamespace

import pytest

from anchor.client.encryption import decrypt, encrypt
from anchor.conventions.text import is_encrypted
from tests.support.backup.location_keys import new_identity

SECRET = b"hunter2-marker"


def person(file):
    public = new_identity(file)
    return SimpleNamespace(
        file=file, public=public, identity=f"--identity={file}", recipient=f"--recipient={public}"
    )


@pytest.fixture
def ann(tmp_path):
    return person(tmp_path / "ann")


@pytest.fixture
def bob(tmp_path):
    return person(tmp_path / "bob")


@pytest.fixture
def key(client, app, ann):
    """A key whose value is encrypted for ann."""
    client.put(f"{app}pw", encrypt(SECRET, [ann.public]))
    return f"{app}pw"


def opened(client, key, reader):
    stored = client.get(key)
    assert is_encrypted(stored)
    return decrypt(key, stored, reader.file)
