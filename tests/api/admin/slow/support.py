"""Starts nodes that can be slowed down, and finds their slow requests."""

import json
import sys
import time
from contextlib import contextmanager
from datetime import datetime
from unittest import mock

from tests.api.admin.slow import delayed_apply
from tests.support.cluster import processes
from tests.support.waiting import eventually

THRESHOLD_MS = 50
DELAY_MS = 150
STAGES = ["queueing", "replication", "disk", "apply", "sending"]
# Syncs are skipped: a real one can outlast an injected delay, and is then rightly blamed instead.
NO_FAULT = {"disk": "lie", "apply": "0"}


def control_file(node, kind):
    return node.directory.parent / f"{node.node_id}.{kind}"


def start(node, **environment):
    for kind, content in NO_FAULT.items():
        control_file(node, kind).write_text(content)
    command = [sys.executable, "-m", delayed_apply.__name__]
    with mock.patch.object(processes, "command", return_value=command):
        node.start(APPLY_DELAY=str(control_file(node, "apply")), **environment)


@contextmanager
def _fault(node, kind, content):
    control_file(node, kind).write_text(content)
    try:
        yield
    finally:
        control_file(node, kind).write_text(NO_FAULT[kind])


def slow_apply(node):
    return _fault(node, "apply", str(DELAY_MS / 1000))


def slow_disk(node, fault=f"slow {DELAY_MS}"):
    return _fault(node, "disk", fault)


def slow_document(node, token=""):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    status, _, body = node.request("GET", "/slow?limit=1000", headers=headers)
    assert status == 200, body
    return json.loads(body)


def requests_since(node, since, **fields):
    """Return the node's slow requests that have these fields and ended after a Unix time."""
    return [
        request
        for request in slow_document(node)["requests"]
        if datetime.fromisoformat(request["time"]).timestamp() >= since - 0.001
        and (fields | {"member": node.node_id}).items() <= request.items()
    ]


@contextmanager
def blames(node, stage, **fields):
    """Check that the block makes a request with these fields, which a delay in the stage slows.

    A busy machine adds time to any stage, so this does not require the others to be short.
    """
    since, began = time.time(), time.monotonic()
    yield
    description = f"{fields} is reported"
    request = eventually(description, lambda: requests_since(node, since, **fields), 20)[0]
    stages = request["stages_ms"]
    assert list(stages) == STAGES
    assert abs(sum(stages.values()) - request["total_ms"]) < 0.01
    assert request["total_ms"] <= (time.monotonic() - began) * 1000 + 1
    assert stages[stage] >= DELAY_MS / 2, request
