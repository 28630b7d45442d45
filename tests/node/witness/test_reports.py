"""What a node reports and stores about the witness."""

from types import SimpleNamespace

import gevent
import pytest

from anchor.backup.scheduled.host import BackupOptions
from anchor.cli.commands.cluster import witness as witness_command
from anchor.node.events import Events
from anchor.node.witness.memory import Seen, WitnessMemory
from anchor.node.witness.reporter import WitnessReporter
from anchor.node.witness.stores.interface import UnsafeStorageError
from anchor.node.witness.vetting import Vetting
from anchor.node.witness_status import holders_of, lost_survivor_advice
from anchor.raft import Configuration, Witness, WitnessRecord, WitnessState
from tests.support.diagnostics.doctor_reports import witness_field
from tests.support.waiting import run_until

RECORD = WitnessRecord("w", "c")


def test_each_change_is_reported_once():
    core = SimpleNamespace(state=WitnessState.OK, error="", record=RECORD, awaited=())
    configuration = Configuration(witness=Witness("w", "/w"))
    raft = SimpleNamespace(
        configuration=configuration, witness=core, sole_holders=frozenset(), leader_id=None
    )
    events = Events()
    reporter = WitnessReporter(raft, events, "", lost_survivor_advice(BackupOptions()))
    for changes in (
        {},
        {"state": WitnessState.UNREACHABLE, "error": "timed out"},
        {"error": "refused"},
        {"state": WitnessState.OK, "record": RECORD.with_holders(2, 1, [("a", 1)])},
        {"awaited": ("a",)},
        {"awaited": ()},  # between two rounds of pre-votes
        {"awaited": ("a",)},
        {"awaited": (), "record": RECORD},
        {"state": WitnessState.MISSING},
    ):
        vars(core).update(changes)
        reporter.poll()
        reporter.poll()
    reported = {event.fields["witness"]: event.message for event in events.after(0)}
    expected = ["configured", "unreachable", "ok", "degraded", "waiting", "restored", "missing"]
    assert [event.fields["witness"] for event in events.after(0)] == expected
    assert reported["waiting"].startswith("waiting for node a, which has writes that this node")
    assert "'recover'" in reported["waiting"]


@pytest.mark.parametrize(
    ("state", "leader_id", "sole_holders", "holders"),
    [
        (WitnessState.OK, "a", "", ["a"]),
        (WitnessState.UNREACHABLE, "a", "a", ["a"]),
        (WitnessState.UNREACHABLE, None, "", ["a"]),
        (WitnessState.UNREACHABLE, "a", "", []),
        (WitnessState.MISSING, "b", "", []),
    ],
)
def test_redundancy_returns_while_the_witness_is_down(state, leader_id, sole_holders, holders):
    raft = SimpleNamespace(
        configuration=Configuration(witness=Witness("w", "/w")),
        witness=SimpleNamespace(state=state, record=RECORD.with_holders(2, 1, [("a", 1)])),
        sole_holders=frozenset(sole_holders),
        leader_id=leader_id,
        log=SimpleNamespace(term=lambda _: 2),
        commit_index=5,
        term=2,
    )
    assert holders_of(raft) == holders


@pytest.mark.parametrize("is_rolled_back", [False, True])
def test_seen_record_is_stored_once_the_directory_is_writable(
    tmp_path, monkeypatch, is_rolled_back
):
    monkeypatch.setattr("anchor.node.witness.memory.RETRY_SECONDS", 0.001)
    events, directory, seen = Events(), tmp_path / "data", Seen(RECORD, is_rolled_back)
    stored = WitnessMemory(directory, events)
    writer = gevent.spawn(stored.run)
    try:
        stored.update(seen)
        assert "cannot write" in events.await_after(0, 60)[0].message
        directory.mkdir()
        run_until(lambda: WitnessMemory(directory, events).seen == seen, 60)
    finally:
        writer.kill()
    assert len(events.after(0)) == 1


def test_damaged_file_is_a_warning(tmp_path):
    (tmp_path / "witness-seen").write_bytes(b"trusted\n" + RECORD.encode()[:-5])
    events = Events()
    assert WitnessMemory(tmp_path, events).seen is None
    assert "cannot tell whether the witness was rolled back" in events.after(0)[0].message


def test_storage_that_failed_the_probe_gets_another_only_from_an_operator():
    failures = [UnsafeStorageError("it lost a race")]

    def probe():
        if failures:
            raise failures.pop()

    stores = SimpleNamespace(at=lambda _: SimpleNamespace(probe=probe))
    vetting = Vetting(SimpleNamespace(term=2), None, stores)
    results = [
        vetting.report({"location": "/w", "probe": True, "automatic": is_automatic}).get("unsafe")
        for is_automatic in (True, True, False, True)
    ]
    assert results == [True, True, None, None]


@pytest.mark.parametrize(
    ("view", "advice"),
    [
        ({"state": "unreachable"}, "check the network"),
        ({"state": "missing"}, "the same storage"),
        ({"state": "damaged"}, "'witness reset'"),
        ({"state": "rolled_back"}, "'witness reset'"),
        ({"state": "foreign"}, "'witness set LOCATION'"),
        ({"state": "fenced"}, "stop this node"),
        ({"holders": ["b"], "waiting_for": ["b"]}, "waits for b. Start that node."),
    ],
)
def test_status_command_says_what_to_do(view, advice, monkeypatch, capfd):
    field = witness_field(error="why" if "state" in view else None, **view)
    document = {"members": [{"id": "a", "witness": field}], "missing": []}
    monkeypatch.setattr(witness_command, "fetch", lambda *_: document)
    assert witness_command.status(None, SimpleNamespace(as_json=False)) == 1
    assert advice in capfd.readouterr().out
