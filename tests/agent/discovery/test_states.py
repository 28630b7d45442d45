"""The states of registered instances, and the commands that show and change them."""

import json
import subprocess
import sys
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from anchor.agent.discovery import maintenance
from anchor.agent.discovery.replaced import mark_replaced
from anchor.client import ConfigTimeout, internal
from anchor.client.discovery import handles, manager, plan
from anchor.client.http.connections import Request
from anchor.conventions.instance_states import (
    LOST,
    StateRecord,
    parse_record,
    state_keys,
    states_of,
)
from anchor.conventions.instances import format_time, new_instance
from tests.support.cli.in_process import anchor, app, client, endpoint
from tests.support.cli.processes import environment, run
from tests.support.waiting import READY_SECONDS, eventually

__all__ = ["anchor", "app", "client", "endpoint"]

pytestmark = pytest.mark.system

ADDRESS = "10.0.0.7:80"


class Web:
    """One address of a service, below a root of its own."""

    def __init__(self, anchor, client, root):
        self._anchor, self._client, self.root = anchor, client, root
        self.key = f"{root}web/10-0-0-7-80".encode()
        self.record = state_keys(self.key).record

    def register(self, **options):
        return self._client.register("web", ADDRESS, prefix=self.root, ttl=3600, **options)

    def services(self, *words):
        return self._anchor("services", "web", *words, f"--prefix={self.root}")

    def listed(self):
        return json.loads(self.services("--all", "--json").out)["instances"]

    def states(self):
        return [(each["state"], each["output"]) for each in self.listed()]

    def wait_for(self, state, output=""):
        eventually(f"it is {state}", lambda: self.states() == [(state, output)])


@pytest.fixture
def web(anchor, client, app, monkeypatch):
    monkeypatch.setattr(manager, "MAX_ROUND_SECONDS", 0.03)
    monkeypatch.setattr(manager, "WAIT_SECONDS", READY_SECONDS)
    monkeypatch.setattr(manager, "REREAD_SECONDS", 3600)
    return Web(anchor, client, app)


def test_a_failing_instance_is_shown_but_not_to_scripts(web, client):
    with web.register(healthy=False) as one:
        web.wait_for("starting", "not healthy yet")
        assert not parse_record(web.key, client.get(web.record)).was_healthy
        one.set_healthy(True)
        web.wait_for("healthy")
        one.set_healthy(False, "no disk")
        web.wait_for("failing", "no disk")
        assert "no disk" in web.services("--all").out
        assert json.loads(web.services("--json").out) == {"instances": []}
        result = web.services()
        assert (result.out, "failing: 1" in result.err) == ("", True)
        assert "still running" in web.services(ADDRESS, "--forget").err
    assert web.states() == []


def test_a_start_that_takes_too_long_becomes_a_failure_without_a_call(web, monkeypatch):
    monkeypatch.setattr(handles, "STARTING_SECONDS", 0.5)
    with web.register(healthy=False):
        web.wait_for("failing", "not healthy yet")


def test_the_start_after_a_crash_is_a_failure_until_it_succeeds(web):
    with suppress(KeyError), web.register(healthy=False):
        raise KeyError
    with web.register(healthy=False) as one:
        web.wait_for("failing", "not healthy yet")
        one.set_healthy(True)
        web.wait_for("healthy")


@pytest.mark.parametrize(
    ("healthy", "code", "states"),
    [(False, 2, ["lost"]), (False, "no config", ["lost"]), (False, 0, []), (True, 1, [])],
)
def test_sys_exit_is_a_crash_only_if_it_reports_a_failed_start(web, healthy, code, states):
    with suppress(SystemExit), web.register(healthy=healthy):
        sys.exit(code)
    assert [state for state, _ in web.states()] == states


@pytest.mark.parametrize(
    ("ending", "states"),
    [
        ("1 / 0", ["lost"]),
        ("pass", []),
        ("import code; code.InteractiveInterpreter().runsource('1 / 0')", []),
    ],
)
def test_an_uncaught_exception_is_a_crash_without_a_with_block(web, endpoint, ending, states):
    program = (
        f"from anchor.client import Client; client = Client({endpoint!r})\n"
        f"client.register('web', {ADDRESS!r}, prefix={web.root!r}).wait_registered(60); {ending}"
    )
    subprocess.run([sys.executable, "-c", program], env=environment(), check=False, timeout=120)
    assert [state for state, _ in web.states()] == states


def test_maintenance_outlasts_a_restart_and_changes_of_health(web, client):
    with web.register():
        assert web.services(ADDRESS, "--maintenance=new disk").code == 0
        assert client.get(web.key) is None
    with web.register() as one:
        with pytest.raises(ConfigTimeout, match="in maintenance: new disk"):
            one.wait_registered(0)
        one.set_healthy(False, "sick")
        eventually("it is recorded", lambda: b"sick" in client.get(web.record))
        assert web.states() == [("maintenance", "new disk")]
        web.services(ADDRESS, "--resume")
        web.wait_for("failing", "sick")
        web.services(ADDRESS, "--maintenance=again")
        one.set_healthy(True)
        eventually("it has noticed", lambda: one.maintenance == "again")
        web.services(ADDRESS, "--resume")
        web.wait_for("healthy")


def test_maintenance_is_refused_if_the_registration_would_ignore_it(web, client):
    client.put(web.key, json.dumps({"Addr": ADDRESS}))
    result = web.services(ADDRESS, "--maintenance=why")
    assert (result.code, "would ignore maintenance" in result.err) == (1, True)
    assert web.states() == [("healthy", "")]


def test_a_crashed_instance_is_lost_until_it_is_forgotten_for_good(web, anchor, client, tmp_path):
    with pytest.raises(KeyError), web.register():
        raise KeyError
    assert web.states() == [("lost", "the program left the registration with KeyError")]
    line = {"key": web.record.decode(), "value": client.get(web.record).decode()}
    (tmp_path / "old.jsonl").write_text(json.dumps(line))
    assert web.services(ADDRESS, "--forget").code == 0
    anchor("undo", client.keys().revision, "--yes")
    assert "skipped 1 key" in anchor("import", tmp_path / "old.jsonl").err
    assert web.states() == []


def test_a_replaced_instance_is_no_problem_in_the_list(web, client):
    with suppress(KeyError), web.register():
        raise KeyError
    assert "the service web is down" in web.services("--all").err
    with client.register("web", "10.0.0.8:80", prefix=web.root):
        assert [state for state, _ in web.states()] == ["replaced", "healthy"]
        assert web.services("--all").err == ""


def test_only_an_instance_that_was_read_as_lost_is_marked_as_replaced(web, client):
    """The node is queried after the keys were read, and the instance may be replaced in between."""
    root = web.root.encode()
    with suppress(KeyError), web.register():
        (healthy,) = states_of({web.key: client.get(web.key)}, root)
        raise KeyError
    with client.register("web", "10.0.0.8:80", prefix=web.root):
        found = mark_replaced(client, root, "linearizable", [healthy, replace(healthy, state=LOST)])
    assert [each.state for each in found] == ["healthy", "replaced"]


def test_the_history_tells_since_when_an_instance_is_lost(web, client):
    with web.register():
        record = client.get(web.record)
    client.put(web.record, record)
    (lost,) = web.listed()
    assert (lost["state"], bool(lost["since"])) == ("lost", True)


@pytest.mark.parametrize("healthy", [True, False])
def test_the_state_after_a_maintenance_begins_at_its_end(web, client, monkeypatch, healthy):
    monkeypatch.setattr(handles, "STARTING_SECONDS", 0)
    monkeypatch.setattr(maintenance, "ENDING_SECONDS", 3600)
    state = ("healthy",) if healthy else ("failing", "not healthy yet")
    with web.register(healthy=healthy):
        web.wait_for(*state)
        assert web.services(ADDRESS, "--maintenance=new disk").code == 0
        # This applies from the record's next write on. Earlier refreshes could fail the commands.
        monkeypatch.setattr(manager, "REFRESH_SECONDS", 0.01)
        ended_at = datetime.now(UTC).replace(microsecond=0) + timedelta(hours=1)
        monkeypatch.setattr(plan, "datetime", SimpleNamespace(now=lambda _: ended_at))
        assert web.services(ADDRESS, "--resume").code == 0
        web.wait_for(*state)
        assert datetime.fromisoformat(web.listed()[0]["since"]) == ended_at

        monkeypatch.setattr(plan, "datetime", None)  # A refresh must not move the time.
        version = client.entry(web.record).version
        eventually("it is refreshed", lambda: client.entry(web.record).version > version + 1)
        assert datetime.fromisoformat(web.listed()[0]["since"]) == ended_at


def test_a_failing_instance_that_is_lost_shows_neither_the_old_time_nor_the_old_error(web, client):
    instance, long_ago = new_instance("web", ADDRESS, {}), datetime(2020, 1, 1, tzinfo=UTC)
    standby = state_keys(web.key).standby
    client.put(web.record, StateRecord(instance, "failing", long_ago, "no disk").encode())
    client.put(standby, "")
    assert web.states() == [("failing", "no disk")]
    client.delete(standby)
    (lost,) = web.listed()
    assert (lost["state"], lost["output"]) == ("lost", "")
    assert lost["since"] == format_time([*client.log(key=standby)][-1].time)
    request = Request("GET", f"/services/states?prefix={web.root}")
    assert json.loads(internal.call(client, request).body) == [lost | {"verdict": "down"}]


def test_the_record_is_refreshed_without_the_instances_key(web, client, monkeypatch):
    monkeypatch.setattr(manager, "REFRESH_SECONDS", 0.01)
    with web.register():
        eventually("it is refreshed", lambda: client.entry(web.record).version > 2)
        assert (client.entry(web.record).expires, client.entry(web.key).version) == (True, 1)


def test_del_points_to_maintenance(web, anchor):
    with web.register() as one:
        assert f"services web {ADDRESS} --maintenance REASON --prefix" in anchor("del", one.key).err


def test_sync_with_a_minimum_drops_the_last_instance_for_maintenance(web, endpoint, tmp_path):
    prefix, path = web.key.decode().rpartition("/")[0] + "/", tmp_path / "web.json"
    with web.register():
        web.services(ADDRESS, "--maintenance=new disk")
        run(
            "sync", prefix, f"--to={path}", "--once", "--min-healthy=50%", ANCHOR_ENDPOINTS=endpoint
        )
    assert json.loads(path.read_text()) == {}
