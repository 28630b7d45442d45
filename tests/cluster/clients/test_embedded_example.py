"""``examples/embedded_cluster.py``: three copies of an application that are their own cluster."""

from __future__ import annotations

import http.client
import json
from contextlib import ExitStack, closing

import pytest

from tests.support.cluster.processes import descendants_of, is_running
from tests.support.cluster.programs import Program
from tests.support.ports import free_ports
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system


def request(port, method="GET", path="/", body=None):
    """Return the JSON response, or {} if the copy or its cluster is unavailable."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=READY_SECONDS)) as app:
        try:
            app.request(method, path, body)
        except ConnectionRefusedError:
            return {}
        response = app.getresponse()
        return json.load(response) if response.status == 200 else {}


def state_with_report(port, notes):
    """Wait until the current leader has counted this many notes."""

    def poll():
        state = request(port)
        return state.get("report") == f"notes: {notes}, counted by {state.get('leader')}" and state

    return eventually(f"the leader has counted {notes} notes", poll, poll_seconds=0.2)


def test_another_copy_leads_after_the_leading_copy_is_killed(tmp_path):
    ports = list(map(str, free_ports(6)))
    flags = "--web-ports", *ports[:3], "--peer-ports", *ports[3:], f"--data={tmp_path}", "--ttl=3"
    web = {f"copy{number}": int(ports[number - 1]) for number in (1, 2, 3)}
    with ExitStack() as running:
        copies = {
            name: running.enter_context(Program("embedded_cluster.py", name[-1], *flags))
            for name in web
        }
        eventually("a note is saved", lambda: request(web["copy1"], "PUT", "/first", "milk"))
        killed = state_with_report(web["copy2"], 1)["leader"]
        processes = descendants_of(copies[killed]._process.pid)
        assert processes
        copies[killed].kill()
        eventually("its member has stopped", lambda: not any(map(is_running, processes)))

        one, other = (name for name in web if name != killed)
        eventually("a note is saved", lambda: request(web[one], "PUT", "/second", "tea"))
        state = state_with_report(web[other], 2)
        assert state["leader"] in {one, other}
        assert state["notes"] == {"first": "milk", "second": "tea"}
        old, new = (
            int(copies[name].wait_for_line(f"{name} leads, token "))
            for name in (killed, state["leader"])
        )
        assert new > old

        running.enter_context(Program("embedded_cluster.py", killed[-1], *flags))
        assert state_with_report(web[killed], 2)["notes"] == state["notes"]
