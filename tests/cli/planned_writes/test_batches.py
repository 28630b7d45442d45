"""Plans at and beyond the limits of a transaction. ``TEST_SCALE=100`` undoes 100,000 keys."""

import sys
import tempfile
import tracemalloc

import pytest

from anchor.api.kv.transactions import MAX_BYTES
from anchor.cli.planned_writes import plan, writer
from anchor.cli.terminal import progress
from anchor.client import Client, Key
from anchor.fsm import MAX_OPERATIONS
from tests.cli.planned_writes.keys import at_batch, interrupt, load, newest, state
from tests.support.cluster.processes import running_cluster
from tests.support.scale import scaled

pytestmark = pytest.mark.system


def deleted(client, prefix, count):
    """Write keys and delete them. Returns the revisions of the deletion."""
    load(client, prefix, count)
    deletion = client.delete_prefix(prefix)
    return f"{deletion.first_revision}-{deletion.revision}"


def test_limits_are_those_of_the_node():
    assert (writer.MAX_OPERATIONS, writer.MAX_TRANSACTION_BYTES) == (MAX_OPERATIONS, MAX_BYTES)


@pytest.mark.parametrize(("count", "revisions"), [(128, 1), (129, 2)])
@pytest.mark.parametrize("command", ["undo", "revert"])
def test_what_fits_one_transaction_is_atomic(anchor, client, app, command, count, revisions):
    point = load(client, app, count)
    last = client.delete_prefix(app).revision
    words = [last] if command == "undo" else [app, "--to", point]
    result = anchor(command, *words, "--yes")
    assert ("in one transaction" in result.out) == (revisions == 1)
    assert (len(state(client, app)), newest(client)) == (count, last + revisions)


def test_transaction_can_be_filled_with_long_keys_and_control_characters(anchor, client, app):
    keys = [app.encode() + bytes([128 + number]) * 4000 for number in range(128)]
    value = b"\x01" * (MAX_BYTES // 128 - 2 * len(keys[0]) - 41)
    for start in range(0, 128, 32):
        client.txn(then=[Key(key).put(value) for key in keys[start : start + 32]])
    last = client.delete_prefix(app).revision
    assert anchor("undo", last, "--yes").out.endswith(f"128 keys at revision {last + 1}.\n")
    assert client.get(keys[-1]) == value


def test_largest_values_are_restored_in_bounded_memory(anchor, client, app):
    count = min(scaled(4), 100)
    for number in range(count):
        client.put(f"{app}{number}", bytes([128 + number]) * (3 << 20))
    deletion = client.delete_prefix(app)
    tracemalloc.start()
    try:
        result = anchor("undo", f"{deletion.first_revision}-{deletion.revision}", "--yes")
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (result.code, peak_bytes < 48 << 20) == (0, True)
    for number in range(count):
        assert client.get(f"{app}{number}") == bytes([128 + number]) * (3 << 20)


def test_terminal_shows_a_progress_bar(anchor, client, app, monkeypatch):
    revisions = deleted(client, app, 256)
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert "writing  [############............]  50%" in anchor("undo", revisions, "--yes").err


def test_conflict_in_the_last_batch_is_found_before_the_first(anchor, client, app):
    revisions = deleted(client, app, 300)
    client.put(app + "000299", "later")
    client.delete(app + "000299")
    result = anchor("undo", revisions, "--yes")
    assert (result.code, f"conflict: {app}000299" in result.err) == (4, True)
    assert state(client, app) == {}


@pytest.mark.parametrize(("command", "key"), [("undo", "000299"), ("revert", "unseen")])
def test_conflict_between_batches_stops_the_run(anchor, client, app, command, key):
    point = load(client, app, 300)
    last = client.delete_prefix(app).revision
    words = [last] if command == "undo" else [app, "--to", point]
    interfere = at_batch(1, lambda: client.put(app + key, "later"))
    result = anchor(command, *words, "--yes", before_write=interfere)
    assert (result.code, "changed 256 of 300 keys" in result.err) == (4, True)
    assert client.get(app + key) == b"later"


def test_interrupted_undo_is_finished_by_a_second_run(anchor, client, app):
    count = scaled(1000)
    revisions = deleted(client, app, count)
    with pytest.raises(KeyboardInterrupt):
        anchor("undo", revisions, "--yes", before_write=at_batch(2, interrupt))
    client.put(app + "000000", "later")
    result = anchor("undo", revisions, "--yes")
    assert f"changed at least 256 of {count} keys; run the same command again" in result.err
    assert f"and {count - 276} more; --dry-run lists all" in result.out
    assert "255 keys are already in the earlier state" in result.out
    assert (result.code, f"Changed {count - 256} keys" in result.out) == (0, True)
    expected = {b"%06d" % number: b"old" for number in range(count)}
    assert state(client, app) == expected | {b"000000": b"later"}


def test_interrupted_revert_names_the_revision_to_continue_with(anchor, client, app):
    point = load(client, app, 200)
    load(client, app, 300, "new")
    assert anchor("revert", app, "--to", point, "--dry-run").out.count(f"  {app}0") == 300
    with pytest.raises(KeyboardInterrupt):
        anchor("revert", app, "--to", point, "--yes", before_write=at_batch(1, interrupt))
    result = anchor("revert", app, "--to", point, "--yes")
    assert f"run it again with --to {point} to finish" in result.err
    assert "Changed 172 keys" in result.out
    assert list(state(client, app).values()) == [b"old"] * 200


def test_run_outlasts_the_compaction_of_its_history(anchor, client, app):
    revisions = deleted(client, app, 300)

    def compact():
        client.put("other", "0")
        client.administer("POST", "/compact", {"revision": client.put("other", "1").revision})

    result = anchor("undo", revisions, "--yes", before_write=at_batch(1, compact))
    assert (result.code, "warning: the history was compacted" in result.err) == (0, True)
    assert len(state(client, app)) == 300


@pytest.mark.parametrize("batch", [1, 2])
@pytest.mark.parametrize("command", ["undo", "revert"])
def test_conflict_is_named_after_its_change_was_compacted(anchor, client, app, command, batch):
    point = load(client, app, 260)
    last = client.delete_prefix(app).revision
    words = [last] if command == "undo" else [app, "--to", point]

    def interfere():
        client.put(app + "000259", "later")
        client.administer("POST", "/compact", {"revision": client.put("other", "1").revision})

    result = anchor(command, *words, "--yes", before_write=at_batch(batch, interfere))
    assert (result.code, f"conflict: {app}000259  was changed" in result.err) == (4, True)
    assert client.get(app + "000259") == b"later"


def test_undo_does_not_read_all_changes_to_neighboring_keys(anchor, client, app, monkeypatch):
    keys = [f"{app}{letter}" for letter in "abcdefghijklmnopq"]
    mistake = client.txn(then=[Key(key).put("new") for key in keys]).revision
    client.put(keys[0], "early")
    load(client, app + "busy/", 1100)
    client.put(keys[-1], "late")
    searched, find = [], plan.Plan.find
    monkeypatch.setattr(
        plan.Plan, "find", lambda self, key: searched.append(key) or find(self, key)
    )
    result = anchor("undo", mistake, "--yes")
    named = [line.split()[1] for line in result.err.splitlines() if line.startswith("conflict:")]
    assert (result.code, named) == (4, [keys[0], keys[-1]])
    assert len(searched) < 400


def test_unusable_temporary_directory_is_reported(anchor, client, app, monkeypatch, tmp_path):
    revisions = deleted(client, app, 10)
    monkeypatch.setattr(plan, "MEMORY_BYTES", 100)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    result = anchor("undo", revisions, "--yes")
    assert (result.code, "set TMPDIR" in result.err, state(client, app)) == (1, True, {})


def test_value_above_a_lowered_limit_is_found_before_the_first_batch(anchor, tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        endpoint = f"{node.host}:{node.http_port}"
        with Client(endpoint, timeout=60) as client:
            client.put("app/last", "x" * 2000)
            revisions = deleted(client, "app/", 200)
            node.stop()
            node._flags = (*node._flags, "--max-value-bytes=1KiB")
            node.start()
            cluster.wait_until_healthy()
            result = anchor("undo", revisions, "--yes", endpoints=endpoint)
            assert (result.code, "app/last" in result.err, state(client, "app/")) == (1, True, {})


def test_undo_continues_through_a_failover(anchor, tmp_path):
    with running_cluster(tmp_path, 3) as cluster:
        leader = cluster.leader()
        nodes = sorted(cluster.nodes, key=lambda node: node is not leader)
        endpoints = ",".join(f"{node.host}:{node.http_port}" for node in nodes)
        with Client(endpoints, timeout=60) as client:
            revisions = deleted(client, "app/", 400)
            fail = at_batch(2, leader.kill)
            result = anchor("undo", revisions, "--yes", endpoints=endpoints, before_write=fail)
            assert (result.code, "Changed 400 keys" in result.out) == (0, True)
            assert [entry.version for entry in client.items("app/")] == [1] * 400
