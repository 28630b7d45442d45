"""``client.config`` of both clients with several prefixes and ``parse``."""

import copy
import queue
import subprocess
import sys
import uuid

import pytest
from pydantic import BaseModel, PositiveInt

from anchor.client import Client, DecryptionError, InvalidConfig, Key
from anchor.client.config import follower
from anchor.client.encryption import encrypt, new_key_pair
from anchor.testing import Node
from tests.support.client.blocking_adapter import client_kind
from tests.support.waiting import eventually

# run each test with the blocking and the asyncio client
__all__ = ["client_kind"]
pytestmark = [
    pytest.mark.system,
    pytest.mark.parametrize("client_kind", ["blocking", "asyncio"], indirect=True),
]


class Database(BaseModel):
    host: str
    port: int = 5432


class Settings(BaseModel):
    pool: PositiveInt = 1
    db: Database | None = None
    version: str = ""
    debug: bool = False
    limit: int | None = 1
    tags: list[str] = []
    weights: dict[str, int] = {}


@pytest.fixture(scope="module")
def node():
    with Node() as running:
        yield running


@pytest.fixture
def client(node):
    with Client(node.endpoint) as opened:
        yield opened


@pytest.fixture
def layers():
    return [f"{uuid.uuid4().hex}/" for _ in range(2)]


@pytest.fixture
def identity(tmp_path):
    """Return a file with a private key, and a function that encrypts for it."""
    private, public = new_key_pair()
    (tmp_path / "identity").write_text(private)
    return tmp_path / "identity", lambda plain: encrypt(plain, [public])


def test_the_later_prefix_wins_until_its_key_is_deleted(client, layers):
    common, own = layers
    client.txn(then=[Key(common + "a").put("1"), Key(common + "b").put("1")])
    client.put(own + "b", "2")
    with client.config(layers) as config:
        assert config == {"a": b"1", "b": b"2"}
        assert config.wait_for(client.put(common + "b", "3")) == {"a": b"1", "b": b"2"}
        client.delete(own + "b")
        assert config.wait_for() == {"a": b"1", "b": b"3"}
        client.delete(common + "b")
        assert config.wait_for() == {"a": b"1"}
    client.put(own + "a", "2")
    with client.config((common.encode(), own.encode(), common.encode())) as config:
        assert config == {b"a": b"1"}


def test_a_transaction_across_prefixes_arrives_whole(client, layers, monkeypatch):
    monkeypatch.setattr(follower, "INTERVAL_SECONDS", 3600)  # Only the watches deliver.
    seen = []
    with client.config(layers, parse=seen.append):
        for number in range(50):
            client.txn(then=[Key(each + each[:-1]).put(str(number)) for each in layers])
        eventually("the last one arrives", lambda: "49" in seen[-1].values())
        client.put(layers[1] + "last", "")
        eventually("one prefix changes", lambda: "last" in seen[-1])
    assert all(len(each) == 2 and len({*each.values()}) == 1 for each in seen[1:-1])


def test_many_keys_in_overlapping_prefixes_are_confirmed(client, layers):
    outer = layers[0]
    client.txn(then=[Key(f"{outer}in/{n}").put("") for n in range(follower.FEW_KEYS + 1)])
    with client.config([outer, f"{outer}in/"]) as config:
        other = client.put("other", "")
        assert len(config.wait_for(other)) == 2 * (follower.FEW_KEYS + 1)


@pytest.mark.parametrize("flags", [[], ["--typed"]])
def test_an_imported_file_fills_a_model(node, client, layers, tmp_path, flags):
    text = (
        'pool: 4\ndb: {host: h}\nversion: "1.10"\ndebug: true\nlimit: null\ntags: [a]\nweights: {}'
    )
    (file := tmp_path / "app.yaml").write_text(text)
    command = [sys.executable, "-m", "anchor", "import", file, "--prefix", layers[0], "--flatten"]
    subprocess.run([*command, *flags, "--endpoints", node.endpoint], check=True, timeout=60)
    client.put(layers[1] + "weights/x", "2")
    with client.config(layers, parse=Settings.model_validate) as live:
        assert live.value == Settings(
            pool=4, db=Database(host="h"), version="1.10", debug=True, limit=None, tags=["a"],
            weights={"x": 2},
        )  # fmt: skip


def test_parse_gets_text_json_and_bytes_and_never_runs_on_a_read(client, layers):
    values = {"n": "05", "a/b/c": "[1", "a/d": '{"x": 1}', "bin": b"\xff", "e": "", "folder/": ""}
    client.txn(then=[Key(layers[0] + name).put(value) for name, value in values.items()])
    with client.config(layers[0], parse=lambda fields: [fields]) as live:
        first = live.value
        assert first == [
            {"n": "05", "a": {"b": {"c": "[1"}, "d": {"x": 1}}, "bin": b"\xff", "e": ""}
        ]
        assert live.wait_for(client.put("other", "")).value is first is live.value


@pytest.mark.parametrize(
    ("value", "layer", "is_valid"),
    [
        ("x", 0, False),
        ('{"c": 1}', 0, False),
        ("null", 0, True),
        ("null", 1, False),
        ("{}", 1, True),
    ],
)
def test_only_a_placeholder_may_have_keys_below_it(client, layers, value, layer, is_valid):
    client.txn(then=[Key(layers[0] + "a/b").put("1"), Key(layers[layer] + "a").put(value)])
    if is_valid:
        with client.config(layers, parse=dict) as live:
            assert live.value == {"a": {"b": "1"}}
    else:
        with pytest.raises(InvalidConfig, match="'a/b' cannot be nested") as raised:
            client.config(layers, parse=dict)
        assert copy.deepcopy(raised.value).fields == ("a", "a/b")


def test_a_rejection_keeps_the_value_and_points_to_the_writes(client, layers, tmp_path):
    events, options = queue.Queue(), {"parse": Settings.model_validate, "cache": tmp_path / "c"}
    client.put(layers[1] + "debug", "false")
    with client.config(layers, on_change=events.put, **options) as live:
        good = client.put(layers[0] + "pool", "2")
        update = events.get(timeout=60)
        assert (update.previous.value.pool, update.current.value.pool) == (1, 2)
        with pytest.raises(InvalidConfig):
            live.wait_for(client.put(layers[1] + "db/port", "x"))
        assert (live.value.pool, live.error.fields) == (2, ("db/host", "db/port"))
    client.delete(layers[1] + "debug")
    last = client.put("another application's", "").revision - 1
    with client.config(layers, **options) as live:
        assert (live.value.pool, live.error.revision) == (2, last)
        assert f"log {layers[1]} --since {good.revision}" in str(live.error)
    with pytest.raises(InvalidConfig, match=f"revision {last} .* log {layers[0]}") as raised:
        client.config(layers, parse=Settings.model_validate)
    assert (raised.value.revision, raised.value.accepted_revision) == (last, 0)


def test_layers_start_from_the_cache_and_follow_after_a_compaction(layers, tmp_path):
    options = {"parse": Settings.model_validate, "cache": tmp_path / "cache"}
    with Node() as own, Client(own.endpoint) as client:
        client.txn(then=[Key(layers[0] + "pool").put("2"), Key(layers[1] + "pool").put("3")])
        with client.config(layers, **options):
            pass
        client.delete(layers[1] + "pool")
        client.administer("POST", "/compact", {"revision": client.put("other", "").revision})
        own.stop()
        with client.config(layers, **options) as live:
            assert (live.value.pool, bool(live.error)) == (3, True)
            own.start()
            eventually("it reloads", lambda: live.value.pool == 2)
            assert live.wait_for(client.put(layers[1] + "pool", "4")).value.pool == 4


def test_a_start_never_falls_back_to_before_a_prefix_had_keys(client, layers):
    client.put(layers[0] + "pool", "2")
    client.put(layers[1] + "pool", "bad")
    with pytest.raises(InvalidConfig):
        client.config(layers, parse=Settings.model_validate)


def test_only_false_from_validate_rejects(client, layers):
    results = {b"false": False, b"zero": 0, None: None}
    with client.config(layers[0], validate=lambda keys: results[keys.get("a")]) as config:
        with pytest.raises(InvalidConfig, match=r"returned False; .* return nothing"):
            config.wait_for(client.put(layers[0] + "a", "false"))
        assert config.wait_for(client.put(layers[0] + "a", "zero")) == {"a": b"zero"}


def test_no_repr_and_no_error_shows_a_secret(client, layers, identity):
    (file, seal), events = identity, queue.Queue()
    client.put(layers[0] + "version", encrypt(b"overridden", [new_key_pair()[1]]))
    client.put(layers[1] + "version", "1")
    options = {"parse": Settings.model_validate, "identity": file, "on_change": events.put}
    with client.config(layers, **options) as live:
        secret = Key(layers[1] + "version").put(seal(b"hunter2"))
        client.txn(then=[secret, Key(layers[0] + "pool").put("2")])
        update = events.get(timeout=60)
        assert update.changed == {"pool": b"2", "version": b"hunter2"}
        assert {*str(update.changed)[1:-1].split(", ")} == {"'pool': b'2'", "'version': <secret>"}
        with pytest.raises(InvalidConfig, match="weights"):
            live.wait_for(client.put(layers[0] + "weights", seal(b'{"hunter2": "hunter2"}')))
        shown = update, live.snapshot().items(), live.snapshot().values(), live.error
        assert "hunter2" not in repr((shown, live.error.fields))
        client.delete(layers[1] + "version")
        with pytest.raises(DecryptionError, match=layers[0] + "version"):
            live.wait_for()


def test_wrong_arguments_are_errors(client):
    async def parse(_fields):
        pass

    with pytest.raises(ValueError, match="empty"):
        client.config([])
    with pytest.raises(ValueError, match="end with a slash"):
        client.config(["a/", "b"], parse=dict)
    with pytest.raises(TypeError, match="async def"):
        client.config("a/", parse=parse)
