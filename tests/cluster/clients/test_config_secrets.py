"""``client.config`` of both clients decrypts values, and never shows or caches the wrong form."""

import queue
import sys
import uuid
from types import SimpleNamespace

import pytest

from anchor.client import Client, DecryptionError, InvalidConfig
from anchor.client.encryption import encrypt
from anchor.testing import Node
from tests.support.backup.location_keys import new_identity
from tests.support.client.blocking_adapter import client_kind
from tests.support.waiting import eventually

# run each test with the blocking and the asyncio client
__all__ = ["client_kind"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.parametrize("client_kind", ["blocking", "asyncio"], indirect=True),
]


@pytest.fixture(scope="module")
def node():
    with Node() as running:
        yield running


@pytest.fixture
def app(node, tmp_path, monkeypatch):
    """A prefix with one plain key, and the identities ``own`` and ``other``."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ANCHOR_IDENTITY", raising=False)
    recipients = {name: new_identity(tmp_path / name) for name in ("own", "other")}
    prefix = f"{uuid.uuid4().hex}/"
    with Client(node.endpoint, timeout=60) as client:
        client.put(f"{prefix}host", "db")
        yield SimpleNamespace(
            client=client,
            prefix=prefix,
            config=lambda **options: client.config(prefix, **options),
            put=lambda plain, to="own": client.put(f"{prefix}pw", encrypt(plain, [recipients[to]])),
        )


def test_only_a_change_of_the_plain_text_is_reported(app):
    updates = queue.Queue()
    app.put(b"one")
    with app.config(identity="own", on_change=updates.put) as config:
        assert config.wait_for(app.put(b"one")) == {"host": b"db", "pw": b"one"}
        assert config.wait_for(app.client.put("elsewhere", ""))["pw"] == b"one"
        app.put(b"two")
        assert updates.get(timeout=60).changed == {"pw": b"two"}
        encrypted_twice = app.put(app.client.get(f"{app.prefix}pw"))
        assert config.wait_for(encrypted_twice)["pw"] == b"two"
        app.client.delete(f"{app.prefix}pw")
        assert config.wait_for() == {"host": b"db"}


def test_a_program_without_the_identity_or_pyrage_gets_an_error(app, monkeypatch):
    with app.config() as config:
        with pytest.raises(DecryptionError, match=f"{app.prefix}pw"):
            config.wait_for(app.put(b"one"))
        assert config.snapshot() == {"host": b"db"}
    for identity in (None, "other", "missing"):
        with pytest.raises(DecryptionError, match=f"{app.prefix}pw"):
            app.config(identity=identity)
    monkeypatch.setitem(sys.modules, "pyrage", None)
    with pytest.raises(DecryptionError, match="pip install"):
        app.config(identity="own")


def test_the_last_good_secret_stays_until_the_identity_is_repaired(app, tmp_path, monkeypatch):
    monkeypatch.setenv("ANCHOR_IDENTITY", "own")
    app.put(b"one")
    app.put(b"two", to="other")
    with app.config() as config:
        assert (config["pw"], type(config.error)) == (b"one", DecryptionError)
        (tmp_path / "other").replace("own")
        eventually("the retry", lambda: config["pw"] == b"two")


def test_neither_the_cache_nor_the_log_has_a_secret(app, tmp_path, caplog):
    options = {"identity": "own", "cache": "cache", "validate": lambda keys: int(keys["pw"])}
    app.put(b"918273645")
    with app.config(**options) as config, pytest.raises(InvalidConfig):
        config.wait_for(written := app.put(b"918273645x"))
    app.client.administer("POST", "/compact", {"revision": written.revision})
    with app.config(**options) as config:
        assert config["pw"] == b"918273645"
    assert "ValueError" in caplog.text
    assert "918273645" not in caplog.text + (tmp_path / "cache").read_text()
