"""``report`` of both clients: what ``rollout`` and the first screen say about an application."""

import json
import socket
import subprocess
import sys
import uuid
from types import SimpleNamespace

import pytest
from pydantic import BaseModel

from anchor.agent.delivery.rollout.fleet import Fleet
from anchor.client import Client, DecryptionError, InvalidConfig
from anchor.client.config import report
from anchor.client.encryption import encrypt, new_key_pair
from anchor.conventions.rollouts import Status, count_hosts
from anchor.testing import Node
from tests.support.client.blocking_adapter import client_kind
from tests.support.waiting import eventually

# run each test with the blocking and the asyncio client
__all__ = ["client_kind"]
pytestmark = pytest.mark.system
both_clients = pytest.mark.parametrize("client_kind", ["blocking", "asyncio"], indirect=True)


class Settings(BaseModel):
    pool: int = 1


@pytest.fixture(scope="module")
def node():
    with Node() as running:
        yield running


@pytest.fixture
def app(node):
    """Return an application with two prefixes, and an operator's view of its rollout."""
    unique = uuid.uuid4().hex[:8]
    name, common, own = f"rollouts/{unique}", f"common-{unique}/", f"own-{unique}/"

    def rollout(*flags):
        command = [sys.executable, "-m", "anchor", "rollout", name, "--json", *flags]
        command += ["--endpoints", node.endpoint]
        result = subprocess.run(command, capture_output=True, text=True, timeout=90, check=False)
        return SimpleNamespace(
            code=result.returncode, stderr=result.stderr, **json.loads(result.stdout)
        )

    with Client(node.endpoint) as client, node.client() as admin:

        def config(**options):
            options = {"parse": Settings.model_validate, "report": name} | options
            return client.config([common, own], **options)

        def states():
            found = admin.administer("GET", f"/rollouts?name={name}")["rollouts"]
            return [host["state"] for each in found for host in each["hosts"]]

        admin.put(common + "pool", "2")
        yield SimpleNamespace(
            name=name, common=common, own=own, admin=admin, put=admin.put,
            config=config, rollout=rollout, states=states,
        )  # fmt: skip
        for key in [each.key for each in admin.items(name)]:
            admin.delete(key)


@both_clients
def test_a_rejection_fails_the_wait_until_it_is_repaired(app):
    with app.config():
        assert app.rollout("--wait", "60").code == 0
        bad, innocent = app.put(app.own + "pool", "hunter2"), app.put(app.common + "other", "1")
        result = app.rollout("--wait", "60")
        assert (result.code, result.change["revisions"]) == (1, [bad.revision, innocent.revision])
        assert "ValidationError in pool" in result.stderr
        assert not any(b"hunter2" in each.value for each in app.admin.items(app.name))

        def first_topic():
            return app.admin.administer("GET", "/applications")["topics"][0]["detail"]

        eventually("it is named", lambda: f"{app.name} on {socket.gethostname()}" in first_topic())
        assert app.rollout("--retry", "--wait", "60").code == 1
        app.admin.delete(app.own + "pool")
        assert app.rollout("--wait", "60").code == 0
    assert [*app.admin.items(app.name)] == []


@both_clients
def test_a_failure_outlives_the_process_and_a_start_that_fails(app, monkeypatch):
    with app.config():
        bad = app.put(app.own + "pool", "x")
        innocent = app.put(app.common + "other", "1")
        assert app.rollout("--wait", "60").code == 1
    assert app.states() == ["failed"]
    latest = app.put(app.common + "other", "2")
    with pytest.raises(InvalidConfig):
        app.config()
    writes = [each.revision for each in (bad, innocent, latest)]
    assert app.rollout("--wait", "0").change["revisions"] == writes
    with monkeypatch.context() as patch:
        patch.setattr(socket, "gethostname", lambda: "another")
        with app.config(parse=dict):
            eventually("both are listed", lambda: sorted(app.states()) == ["current", "failed"])
    with app.config(parse=dict):  # a corrected program on the same machine
        eventually("the failure is over", lambda: app.states() == ["current"])


@both_clients
def test_a_start_from_the_cache_still_reports_the_rejection(app, tmp_path):
    with app.config(cache=tmp_path / "cache", report=None):
        pass
    written = app.put(app.own + "pool", encrypt(b"3", [new_key_pair()[1]]))
    app.admin.administer("POST", "/compact", {"revision": written.revision})
    with app.config(cache=tmp_path / "cache") as live:
        assert (live.value.pool, type(live.error)) == (2, DecryptionError)
        assert f"cannot decrypt the key '{app.own}pool'" in app.rollout("--wait", "60").stderr


@both_clients
def test_a_short_program_leaves_its_rejection_until_a_later_run_accepts(app, monkeypatch):
    async def never_runs(*_arguments):
        pass

    monkeypatch.setattr(report.Reporter, "run", never_runs)
    app.put(app.common + "pool", "x")
    with app.config() as live:
        assert live.value.pool == 2
    assert app.states() == ["failed"]
    with app.config(parse=dict):  # the corrected program
        pass
    assert [*app.admin.items(app.name)] == []


def test_workers_count_as_one_host_and_are_no_peers_of_exec(app):
    with app.config(), app.config():
        eventually("both report", lambda: app.states() == ["current"] * 2)
        assert "found 1 host," in app.rollout("--wait", "0", "--min-hosts", "2").stderr
        app.put(app.own + "pool", "x")
        eventually("both reject", lambda: app.states() == ["failed"] * 2)
        fleet = Fleet(app.admin, f"{app.name}/".encode(), "a", 1, [app.own.encode()], kind="exec")
        assert fleet.read_hosts() == fleet.read_attempts() == []
    hosts = [Status("a:exec"), Status("a:1", machine="a"), Status("b:1", machine="b")]
    assert count_hosts(hosts) == 2


@both_clients
def test_a_status_returns_after_its_deletion_and_is_not_rewritten(app, monkeypatch):
    monkeypatch.setattr(report, "RENEW_SECONDS", 0.02)
    renewals, renew = [], report.Reporter._renew
    monkeypatch.setattr(report.Reporter, "_renew", lambda *a: renewals.append(1) or renew(*a))
    with app.config() as live:
        eventually("it reports", app.states)
        [entry] = app.admin.items(app.name)
        live.wait_for(app.put("other", ""))
        renewals.clear()
        eventually("it renews", lambda: len(renewals) > 3)
        assert app.admin.entry(entry.key) == entry
        app.admin.delete(entry.key)
        eventually("it reports again", app.states)


@both_clients
def test_a_failure_to_report_is_logged_once(app, caplog, monkeypatch):
    monkeypatch.setattr(report, "RENEW_SECONDS", 0.02)
    with app.config(report="x" * 5000) as live:  # too long for a key
        eventually("it is logged", lambda: "cannot report" in caplog.text)
        for pool in range(20):
            assert live.wait_for(app.put(app.own + "pool", str(pool))).value.pool == pool
        assert live.error is None
    assert caplog.text.count("cannot report") == 1


def test_a_name_below_the_prefixes_is_an_error(app):
    with pytest.raises(ValueError, match="outside its prefixes"):
        app.config(report=app.own + "rollout")


FORKING = """
import os, sys
from anchor.client import Client

endpoint, name, *prefixes = sys.argv[1:]
live = Client(endpoint).config(prefixes, parse=lambda keys: int(keys["pool"]), report=name)
input()
if os.fork():
    os.wait()
input()
"""


def test_a_forked_worker_has_its_own_status(node, app):
    command = [sys.executable, "-c", FORKING, node.endpoint, app.name, app.common, app.own]
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0) as process:
        for count in 1, 2, 1:
            app.put(app.own + "pool", str(count))
            eventually(f"{count} report", lambda count=count: app.states() == ["current"] * count)
            process.stdin.write(b"\n")
    assert (process.returncode, app.states()) == (0, [])
