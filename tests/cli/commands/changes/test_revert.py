"""``revert`` against a real node."""

import random
from datetime import UTC, datetime

import pytest

from anchor.cli.planned_writes.plan import differences, is_skipped
from anchor.client import Key
from tests.cli.planned_writes.keys import agreeing_after, at_batch, load, newest, state
from tests.support.client.fakes import Act, FakeNode, json_reply
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

BEFORE = {b"changed": b"on", b"deleted": b"1", b"same": b"1"}


@pytest.fixture
def point(client, app):
    """A revision with the keys of ``BEFORE``, which were changed afterwards."""
    operations = [Key(app.encode() + key).put(value) for key, value in BEFORE.items()]
    revision = client.txn(then=operations).revision
    (change,) = client.log(app, limit=1)
    eventually("time has passed", lambda: (datetime.now(UTC) - change.time).total_seconds() > 0.002)
    client.put(app + "changed", "off")
    client.put(app + "created", "new")
    client.delete(app + "deleted")
    return revision


def test_prefix_returns_to_a_time_in_one_revision(anchor, client, app, point):
    outside = app.rstrip("/") + "x"
    last = client.put(outside, "kept").revision
    (change,) = client.log(app, until=point, limit=1)
    assert anchor("revert", app, "--to", change.time.isoformat(), "--dry-run").code == 0
    assert anchor("revert", app, "--to", point).code == 2
    result = anchor("revert", app, "--to", change.time.isoformat(), "--yes")
    assert result.out.endswith(f"Changed 3 keys at revision {last + 1}.\n")
    assert (result.code, state(client, app), client.get(outside)) == (0, BEFORE, b"kept")
    messages = {change.message for change in client.log(app, since=last)}
    assert messages == {f"Revert {app} to revision {point}"}
    assert anchor("revert", app, "--to", point).out.endswith("Nothing to revert.\n")
    assert anchor("revert", "--all", "--to", point, "--yes").code == 0
    assert client.get(outside) is None


@pytest.mark.parametrize("moment", ["answer", "write"])
@pytest.mark.parametrize("key", ["changed", "created", "deleted", "same", "unseen"])
def test_write_after_the_preview_is_a_conflict(anchor, client, app, point, key, moment):
    def interfere():
        client.put(app + key, "later")

    if moment == "answer":
        result = anchor("revert", app, "--to", point, answer=agreeing_after(interfere))
    else:
        result = anchor("revert", app, "--to", point, "--yes", before_write=at_batch(0, interfere))
    assert result.code == 4
    assert f"conflict: {app}{key}  written at revision" in result.err
    assert newest(client) == client.entry(app + key).mod_revision


def test_deletion_after_the_preview_is_a_conflict(anchor, client, app, point):
    answer = agreeing_after(lambda: client.delete(app + "same"))
    assert anchor("revert", app, "--to", point, answer=answer).code == 4
    assert client.get(app + "changed") == b"off"


@pytest.mark.parametrize(("counted_revisions", "skipped"), [(2000, "4 keys"), (1, "1 key")])
def test_expiring_keys_are_skipped_and_may_change_meanwhile(
    anchor, client, app, monkeypatch, counted_revisions, skipped
):
    monkeypatch.setattr("anchor.cli.commands.changes.undo.MAX_COUNTED_REVISIONS", counted_revisions)
    client.put(app + "gone", "1", ttl=3600)
    client.put(app + "renewed", "1", ttl=3600)
    client.put(app + "claimed", "1")
    point = client.put(app + "overwritten", "1").revision
    client.delete(app + "gone")
    client.delete(app + "claimed")
    for key in ("renewed", "claimed", "overwritten"):
        client.put(app + key, "2", ttl=3600)

    def heartbeat(number):
        client.put(app + "renewed", str(number), ttl=3600)

    with client.lock(app + "lock"):
        before = state(client, app)
        merged = differences(client.items(app, revision=point), client.items(app))
        assert [each.key for each in merged if not is_skipped(each)] == [
            f"{app}overwritten".encode()
        ]
        result = anchor("revert", app, "--to", point, "--yes", before_write=heartbeat)
        assert state(client, app) == before | {b"overwritten": b"1", b"renewed": b"3"}
    assert (result.code, f"Skipped {skipped} with a TTL or lease." in result.out) == (0, True)
    assert not client.entry(app + "overwritten").expires


def test_long_range_omits_expiring_keys(anchor):
    page = {"from": 2, "to": 9000, "restricted": False, "next": None, "differences": []}

    def respond(seen):
        if seen.target.startswith("/revision"):
            return json_reply({"revision": 2 if seen.target.endswith("=2") else 9000})
        if seen.target.startswith("/diff"):
            return json_reply(page)
        return Act.SERVE

    with FakeNode(respond) as node:
        result = anchor("revert", "--all", "--to", 2, "--dry-run", endpoints=node.endpoint)
    assert result.code == 0, result
    assert "expiring=false" in node.seen[-1].target


def test_prefix_that_is_too_large_for_a_condition_is_reverted(anchor, client, app):
    point = load(client, app, 10_001)
    client.delete(app + "000000")
    client.put(app + "new", "1")
    assert anchor("revert", app, "--to", point, "--yes").code == 0
    assert (client.get(app + "000000"), client.get(app + "new")) == (b"old", None)


def test_random_histories_are_reverted_and_match_a_merge_of_listings(anchor, client, app):
    seed = random.randrange(1 << 32)
    rng, states = random.Random(seed), {}
    for _ in range(20):
        keys = [Key(app.encode() + bytes([each])) for each in rng.sample(range(120, 136), 5)]
        operations = [rng.choice([key.delete(), key.put("1"), key.put(b"\xff")]) for key in keys]
        revision = client.txn(then=operations).revision
        states[revision] = state(client, app)
    for revision in rng.sample(sorted(states), 5):
        merged = differences(client.items(app, revision=revision), client.items(app))
        assert list(merged) == list(client.diff(app, from_=revision)), seed
        assert anchor("revert", app, "--to", revision, "--yes").code == 0, seed
        assert state(client, app) == states[revision], seed
