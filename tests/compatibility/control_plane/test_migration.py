"""A cluster moves from etcd to anchor and back while its controllers keep running."""

from __future__ import annotations

import json
from http import HTTPStatus
from pathlib import Path

import pytest

from tests.compatibility.control_plane import objects
from tests.compatibility.control_plane.hosts import BUSY_MACHINE, Hosts
from tests.compatibility.control_plane.load_balancer import LoadBalancer
from tests.compatibility.control_plane.storage_log import (
    RESTORE,
    StorageLog,
    unexplained,
    without_overload,
)
from tests.support.etcd.components import APISERVER, ControlPlane
from tests.support.etcd.control_plane_api import Api, ApiError, Object, name_of, revision_of

pytestmark = pytest.mark.extended

# Nothing changes these while the test does not.
STABLE_PATHS = (
    *(collection.path for collection in objects.COLLECTIONS),
    "/api/v1/namespaces",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
)


@pytest.mark.long
def test_controllers_keep_running_through_a_move_to_anchor_and_back(tmp_path: Path) -> None:
    hosts = Hosts(tmp_path, **BUSY_MACHINE)
    plane = ControlPlane(tmp_path / "plane", hosts.first.pki, *hosts.apiserver_flags)
    log = StorageLog(plane.log_path(APISERVER))
    with LoadBalancer(plane.port) as balancer, plane:

        def start_apiserver() -> None:
            plane.start_apiserver()
            balancer.is_backend_ready.set()

        def stop_apiserver_and_save() -> None:
            balancer.is_backend_ready.clear()
            plane.kill(APISERVER)
            hosts.first.run("save")

        with hosts.running_etcd():
            start_apiserver()
            plane.start_controllers(balancer.port)
            objects.create_definitions(plane.api)
            objects.create_deployment(plane.api)
            pods = objects.scale_deployment(plane.api, 2)
            before = change_objects(hosts, plane.api, "etcd")
            stop_apiserver_and_save()

        hosts.first.run("restore")
        with hosts.running_anchor():
            log.new_errors()  # skips those from the time on etcd
            start_apiserver()
            pods = check_move(hosts, plane, before, pods)
            before = change_objects(hosts, plane.api, "anchor")
            stop_apiserver_and_save()
            assert unexplained(without_overload(log.new_errors()), RESTORE) == []

        snapshot = (hosts.first.root / "state.db").read_bytes()
        for host in hosts.nodes:
            (host.root / "state.db").write_bytes(snapshot)
            (host.root / "var/lib/etcd").rename(host.root / "var/lib/etcd.old")
            host.run("restore-etcd")
        with hosts.running_etcd():
            start_apiserver()
            check_move(hosts, plane, before, pods)


class Contents:
    """What the Kubernetes API and the store show at one time."""

    def __init__(self, hosts: Hosts, api: Api) -> None:
        self.objects: dict[str, list[Object]] = {p: api.get(p)["items"] for p in STABLE_PATHS}
        self.revision = revision_of(api.get(objects.EVENTS.path))
        events = json.loads(hosts.first.etcdctl("get --prefix /registry/events/load/ -w json"))
        self.event_leases = {item["key"]: item["lease"] for item in events["kvs"]}


def change_objects(hosts: Hosts, api: Api, store: str) -> Contents:
    """Create, modify and delete objects of each kind, and return the resulting contents."""
    for collection in objects.COLLECTIONS:
        for name in ("created", "modified", "deleted"):
            api.create(collection.path, collection.new(f"{name}-on-{store}"))
        change = {"metadata": {"labels": {"store": store}}}
        api.patch(f"{collection.path}/modified-on-etcd", change)
        api.request("DELETE", f"{collection.path}/deleted-on-{store}")
    return Contents(hosts, api)


def check_move(hosts: Hosts, plane: ControlPlane, before: Contents, pods: set[str]) -> set[str]:
    """Check the control plane on a restored store, and return the UIDs of the pods."""
    api = plane.api
    objects.wait_until_served(api, objects.WIDGETS)
    after = Contents(hosts, api)
    assert after.objects == before.objects
    assert after.revision >= before.revision
    assert after.event_leases == before.event_leases
    for lease in set(after.event_leases.values()):
        assert json.loads(hosts.first.etcdctl(f"lease timetolive {lease:x} -w json"))["ttl"] > 0

    for collection in objects.COLLECTIONS:
        check_resumed_watch(api, collection, before.revision)

    # The controllers must see new changes, and must not have replaced the pods.
    scaled = objects.scale_deployment(api, len(pods) + 2)
    assert pods < scaled
    plane.assert_running()
    return scaled


def check_resumed_watch(api: Api, collection: objects.Collection, revision: int) -> None:
    """A watch from the other store's revision gets the next change or 410, and never stalls."""
    created = api.create(collection.path, collection.new(f"after-{revision}"))
    assert revision_of(created) > revision
    events = api.watch(collection.path, resourceVersion=revision, timeoutSeconds=60)
    try:
        assert next(name_of(item) for kind, item in events if kind != "BOOKMARK") == name_of(
            created
        )
    except ApiError as error:
        if error.code != HTTPStatus.GONE:
            raise
    finally:
        events.close()
