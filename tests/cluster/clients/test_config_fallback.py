"""``client.config`` of both clients keeps the last good keys, and starts with them."""

import math
import queue
import re
import uuid

import pytest

from anchor.client import Client, InvalidConfig, Unreachable
from anchor.client.config import fallback, guard
from anchor.testing import Node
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
def client(node):
    with Client(node.endpoint) as opened:
        yield opened


@pytest.fixture
def prefix():
    return f"{uuid.uuid4().hex}/"


def validate(keys):
    int(keys.get("n", b"0"))


def test_each_rejection_is_reported_and_never_visible(client, prefix):
    events, good = queue.Queue(), client.put(f"{prefix}n", "1")
    options = {"on_change": events.put, "on_error": events.put}
    with client.config(prefix, validate=validate, **options) as config:
        for value in ("54x", "55x"):
            with pytest.raises(InvalidConfig, match=value):
                config.wait_for(client.put(f"{prefix}n", value))
            assert events.get(timeout=60) is config.error
            assert isinstance(config.error.__cause__, ValueError)
            assert config.wait_for(good) == {"n": b"1"}
        assert config.wait_for(client.put(f"{prefix}n", "2")) == {"n": b"2"}
        assert (events.get(timeout=60).previous, config.error) == ({"n": b"1"}, None)
        other = client.put("other", "")
        assert config.wait_for(other).revision >= other.revision


def test_a_start_on_bad_keys_takes_the_history_and_then_the_cache(client, prefix, tmp_path):
    client.put(f"{prefix}n", "bad")
    with pytest.raises(InvalidConfig):  # The time before the first key does not count.
        client.config(prefix, validate=validate)
    for value in ("1", "2", "bad"):
        written = client.put(f"{prefix}n", value)
    with client.config(prefix, validate=validate, cache=tmp_path / "cache") as config:
        assert (config["n"], config.error.revision) == (b"2", written.revision)
    client.administer("POST", "/compact", {"revision": written.revision})
    with client.config(prefix, validate=validate, cache=tmp_path / "cache") as config:
        assert config["n"] == b"2"
        assert config.wait_for(client.put(f"{prefix}n", "3")) == {"n": b"3"}


def test_a_cache_bridges_an_outage_and_yields_to_a_cluster_with_lower_revisions(
    node, client, prefix, tmp_path, monkeypatch
):
    monkeypatch.setattr(fallback, "RESPONSE_SECONDS", 0.1)
    file = fallback.CacheFile(tmp_path / "cache", [prefix.encode()], "keys")
    file.write({b"n": b"1", b"\xff": b"\xfe"}, revision=10**9)
    client.put(f"{prefix}n", "2")
    node.pause()
    try:
        config = client.config(prefix, cache=file.path)
        assert (config[b"\xff"], config.staleness) == (b"\xfe", math.inf)
        assert isinstance(config.error, Unreachable)
    finally:
        node.resume()
    with config:
        assert config.wait_for() == {"n": b"2"}
        assert (file.read()[0], config.error) == ({b"n": b"2"}, None)
    assert file.path.stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", ["damaged", "missing/cache", "."])
def test_a_bad_cache_is_only_a_warning(client, prefix, tmp_path, caplog, name):
    (tmp_path / "damaged").write_text("[")
    with client.config(prefix, cache=tmp_path / name) as config:
        assert config.wait_for(client.put(f"{prefix}n", "1")) == {"n": b"1"}
    assert "the cache" in caplog.text


@pytest.mark.parametrize("newest", ["1", "bad"])
def test_a_failed_write_of_the_cache_is_repeated(client, prefix, tmp_path, newest):
    file = fallback.CacheFile(tmp_path / "late" / "cache", [prefix.encode()], "keys")
    client.put(f"{prefix}n", "1")
    client.put(f"{prefix}n", newest)
    with client.config(prefix, validate=validate, cache=file.path):
        file.path.parent.mkdir()
        eventually("the cache", file.path.exists)
    assert file.read()[0] == {b"n": b"1"}


def test_only_a_host_with_a_cache_skips_several_changes(client, prefix, tmp_path, caplog):
    client.put(f"{prefix}n", "1")
    with client.config(prefix, cache=tmp_path / "cache") as config:
        assert config == {"n": b"1"}
    client.put(f"{prefix}n", "2")
    client.delete(f"{prefix}n")
    client.put(f"{prefix}n", "bad")
    client.put(f"{prefix}password", "new")
    with pytest.raises(InvalidConfig, match="bad"):
        client.config(prefix, validate=validate)
    with client.config(prefix, validate=validate, cache=tmp_path / "cache") as config:
        assert config == {"n": b"2"}
    message = rf"revision {config.revision} \(replaced \d+ s ago\), without 3 later changes"
    assert re.search(message, caplog.text)


def test_a_start_on_several_prefixes_skips_only_the_newest_change_of_all(client, prefix):
    common, own = f"{prefix}common/", f"{prefix}own/"
    client.put(f"{common}password", "old")
    client.put(f"{own}n", "1")
    client.put(f"{common}password", "new")
    client.put(f"{own}n", "bad")
    with client.config([common, own], validate=validate) as config:
        assert config == {"n": b"1", "password": b"new"}


def test_a_stricter_validation_never_goes_behind_the_cache(client, prefix, tmp_path):
    client.put(f"{prefix}n", "1")
    client.put(f"{prefix}n", "auto")
    cache = tmp_path / "cache"
    with client.config(prefix, cache=cache):
        before = cache.read_bytes()
    with pytest.raises(InvalidConfig, match="auto"):
        client.config(prefix, validate=validate, cache=cache)
    assert cache.read_bytes() == before


def test_rejected_keys_are_reported_once_and_taken_when_their_file_arrives(
    client, prefix, tmp_path, monkeypatch
):
    monkeypatch.setattr(guard, "RETRY_SECONDS", (0.01, 0.05))
    events, attempts = queue.Queue(), queue.Queue()

    def require_files(keys):
        for name in keys:
            attempts.put(name)
            (tmp_path / name).stat()

    options = {"on_change": events.put, "on_error": events.put}
    with client.config(prefix, validate=require_files, **options) as config:
        client.put(f"{prefix}late.pem", "")
        assert isinstance(events.get(timeout=60), InvalidConfig)
        for _ in range(3):
            attempts.get(timeout=60)
        (tmp_path / "late.pem").touch()
        assert (events.get(timeout=60).changed, config.error) == ({"late.pem": b""}, None)


def test_a_rejected_write_is_reported_after_a_restore_to_lower_revisions(client, prefix, tmp_path):
    file = fallback.CacheFile(tmp_path / "cache", [prefix.encode()], "keys")
    file.write({b"n": b"1"}, revision=10**9)
    client.put(f"{prefix}n", "0")
    client.put(f"{prefix}n", "bad")
    with client.config(prefix, validate=validate, cache=file.path) as config:
        assert config == {"n": b"1"}
        with pytest.raises(InvalidConfig, match="worse"):
            config.wait_for(client.put(f"{prefix}n", "worse"))
        assert config.wait_for(client.put(f"{prefix}n", "2")) == {"n": b"2"}


def test_a_reason_of_several_lines_is_reported_in_one(client, prefix):
    def reject_like_pydantic(_keys):
        raise ValueError("1 validation error\nworkers\n  Field required")

    with pytest.raises(InvalidConfig, match="1 validation error; workers; Field required"):
        client.config(prefix, validate=reject_like_pydantic)
