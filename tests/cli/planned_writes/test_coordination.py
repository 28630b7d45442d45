"""``undo``, ``revert`` and ``import`` leave schedules and locks alone."""

import json
from base64 import b64encode

import pytest

from anchor.client import Key

pytestmark = pytest.mark.system


@pytest.fixture
def claim(client, app):
    """Claims the next time of a schedule, and returns the new record."""

    def claim_next():
        next(ticks)
        return client.entry(f"{app}invoices.ticks")

    with client.ticks(f"{app}invoices", every=0.02) as ticks:
        yield claim_next


@pytest.mark.parametrize("command", ["undo", "revert"])
def test_history_is_rewound_without_the_schedule_unless_asked(anchor, client, app, claim, command):
    client.txn(then=[Key(f"{app}setting").put("good"), Key(f"{app}other.ticks").put("1")])
    old = claim()
    client.txn(then=[Key(f"{app}setting").put("bad"), Key(f"{app}other.ticks").put("2")])
    new = claim()
    since = old.mod_revision
    words = [f"{since + 1}-{new.mod_revision}"] if command == "undo" else [app, "--to", since]
    with client.lock(f"{app}lock") as lock:
        result = anchor(command, *words, "--yes")
        assert client.txn(if_=[lock.condition]).succeeded
    assert (result.code, client.entry(new.key)) == (0, new)
    assert f"1 key of instances, schedules, locks or rollouts ({app}invoices.ticks)" in result.err
    assert (client.get(f"{app}setting"), client.get(f"{app}other.ticks")) == (b"good", b"1")
    assert anchor(command, *words, "--yes", "--include-coordination").code == 0
    assert client.get(new.key) == old.value


def test_a_claim_during_the_confirmation_is_no_conflict(anchor, client, app, claim):
    point = client.put(f"{app}setting", "good").revision
    client.put(f"{app}setting", "bad")
    result = anchor("revert", app, "--to", point, answer=lambda: claim() and b"y")
    assert (result.code, client.get(f"{app}setting")) == (0, b"good")


def encoded(text):
    return b64encode(text.encode()).decode()


def test_import_skips_schedules_and_locks_unless_asked(anchor, client, app, claim, tmp_path):
    old, new, file = claim(), claim(), tmp_path / "lines"
    with client.semaphore(f"{app}lock", 2) as lock:
        held = lock.condition["key"]
        lines = [
            {"key": old.key.decode(), "value": old.value.decode()},
            {
                "key": encoded(f"{app}absent.ticks"),
                "key_encoding": "base64",
                "value": old.value.decode(),
            },
            {"delete": old.key.decode()},
            {"key": held, "value": ""},
            {"delete": f"{held}.limit=2"},
            {"key": f"{app}users/1", "value": "x"},
            {"key": f"{app}other.ticks", "value": "x"},
        ]
        file.write_text("".join(json.dumps(each) + "\n" for each in lines))
        before = client.keys(f"{app}lock/").entries
        result = anchor("import", file)
        assert (result.code, result.out) == (0, "7 lines are done\n")
        assert "skipped 5 keys of instances, schedules, locks or rollouts" in result.err
        assert (client.entry(new.key), client.keys(f"{app}lock/").entries) == (new, before)
    written = [each.key.decode().removeprefix(app) for each in client.keys(app).entries]
    assert written == ["invoices.ticks", "other.ticks", "users/1"]
    assert "skipped" not in anchor("import", file, "--include-coordination").err
    assert (client.get(new.key), client.get(f"{app}absent.ticks")) == (None, old.value)


def test_import_does_not_make_a_lock_of_etcd_permanent(anchor, client, app, tmp_path):
    keys = f"{app}lock/694d", f"{app}service"
    kvs = [
        {"key": encoded(each), "value": "eA==", "mod_revision": 2, "lease": 0x694D} for each in keys
    ]
    (tmp_path / "etcd.json").write_text(json.dumps({"header": {}, "kvs": kvs, "count": 2}))
    result = anchor("import", tmp_path / "etcd.json")
    assert "1 of them had a lease" in result.out
    assert [each.key.decode() for each in client.keys(app).entries] == [keys[1]]
