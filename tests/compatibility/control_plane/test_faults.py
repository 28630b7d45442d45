"""A control plane keeps working while anchor's leaders are killed and its nodes are restarted."""

from __future__ import annotations

import itertools
import os
import random
from contextlib import ExitStack
from http import HTTPStatus
from pathlib import Path

import pytest

from tests.compatibility.control_plane import lists, objects
from tests.compatibility.control_plane.hosts import BUSY_MACHINE, Hosts
from tests.compatibility.control_plane.storage_log import (
    LEADER_KILL,
    RESTART,
    StorageLog,
    unexplained,
    without_overload,
)
from tests.compatibility.control_plane.workload import Workload, wait_for_progress
from tests.support.etcd.components import APISERVER, ControlPlane
from tests.support.etcd.control_plane_api import Api, ApiError, revision_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ROUNDS = int(os.environ.get("CONTROL_PLANE_ROUNDS", "1"))
LARGE_EVENTS = objects.events_in("default")
LARGE_EVENT_BYTES = 900_000


@pytest.mark.long
def test_control_plane_loses_nothing_in_a_rolling_restart_and_failovers(tmp_path: Path) -> None:
    # Both intervals are much shorter than in the manual, so that compactions overlap the faults.
    hosts = Hosts(tmp_path, ANCHOR_WATCH_PROGRESS_INTERVAL="1s", **BUSY_MACHINE)
    flags = "--etcd-compaction-interval=8s", "--lease-reuse-duration-seconds=180"
    plane = ControlPlane(tmp_path / "plane", hosts.first.pki, *hosts.apiserver_flags, *flags)
    api, log = plane.api, StorageLog(plane.log_path(APISERVER))
    with hosts.running_anchor(), plane, ExitStack() as stack:
        plane.start_apiserver()
        plane.start_controllers()
        objects.create_definitions(api)
        objects.create_deployment(api)
        messages = create_large_events(api)
        workloads = [stack.enter_context(Workload(plane, each)) for each in objects.COLLECTIONS]
        replicas = itertools.cycle([2, 5, 3, 6])

        def make_progress() -> None:
            wait_for_progress(workloads, writes=10)
            objects.scale_deployment(api, next(replicas))

        def new_errors() -> list[str]:
            failed_requests = [error for each in workloads for error in each.take_errors()]
            return without_overload([*log.new_errors(), *failed_requests])

        make_progress()
        check_lists_of_an_idle_resource(api)
        assert not (errors := new_errors()), "\n".join(errors)
        revision_before_faults = revision_of(api.get(objects.EVENTS.path))

        for host in hosts.nodes * ROUNDS:
            assert host.stop() == 0
            host.start()
            hosts.wait_until_healthy()
            make_progress()
        assert unexplained(new_errors(), RESTART) == []
        assert [len(workload.history.segments) for workload in workloads] == [1, 1, 1]

        for _ in range(2 * ROUNDS):
            leader = hosts.leader()
            leader.kill()
            wait_for_progress(workloads, writes=10)
            leader.start()
            hosts.wait_until_healthy()
            make_progress()
        eventually("the apiserver compacts", lambda: is_compacted(api, revision_before_faults))

        for workload in workloads:
            workload.finish()
            assert workload.history.violations(workload.stored()) == []
            assert workload.history.share_in_gaps() < 0.5  # only a long election causes a gap
        for name, message in messages.items():
            assert api.get(f"{LARGE_EVENTS.path}/{name}")["message"] == message, name
        errors = new_errors()
        assert errors, "the apiserver must have noticed the faults"
        assert unexplained(errors, LEADER_KILL) == []
        plane.assert_running()

        check_that_damage_is_detected(hosts, workloads[0], log)


def create_large_events(api: Api) -> dict[str, str]:
    """Attach 18 MB to the lease that the following Events share, and return the messages."""
    messages = {f"large-{n}": random.randbytes(LARGE_EVENT_BYTES // 2).hex() for n in range(20)}
    for name, message in messages.items():
        api.create(LARGE_EVENTS.path, LARGE_EVENTS.new(name, message=message))
    return messages


def check_lists_of_an_idle_resource(api: Api) -> None:
    """No event advances this watch cache, so these lists depend on the store's progress reports."""
    path = "/api/v1/podtemplates"
    revision = lists.consistent_list(api, objects.EVENTS.path).revision
    assert lists.list_not_older_than(api, path, revision).revision >= revision
    revision = lists.consistent_list(api, objects.EVENTS.path).revision
    assert lists.streaming_list(api, path).revision >= revision


def is_compacted(api: Api, revision: int) -> bool:
    try:
        lists.list_exactly_at(api, objects.EVENTS.path, revision)
    except ApiError as error:
        if error.code != HTTPStatus.GONE:
            raise
        return True
    return False


def check_that_damage_is_detected(hosts: Hosts, secrets: Workload, log: StorageLog) -> None:
    """Delete an object in the store, and revoke the apiserver's write permission."""
    assert hosts.first.request("DELETE", "/kv//registry/secrets/load/last")[0] == HTTPStatus.OK
    assert secrets.history.violations(secrets.stored())[0].startswith("lost write: last")
    revoke = b'{"revoke": {"write": [{"prefix": "/registry/"}]}}'
    assert (
        hosts.first.request("POST", "/users/kube-apiserver-etcd-client", revoke)[0] == HTTPStatus.OK
    )
    eventually(
        "the apiserver logs an error that no fault explains",
        lambda: "permission denied" in "".join(unexplained(log.new_errors(), LEADER_KILL)),
    )
