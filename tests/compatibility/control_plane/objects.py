"""The Kubernetes objects that the tests create. None makes a component connect to anything."""

from __future__ import annotations

from http import HTTPStatus
from typing import NamedTuple

from tests.support.etcd.control_plane_api import Api, ApiError, Object
from tests.support.waiting import eventually


class Collection(NamedTuple):
    """The path of a collection, and the fields that a new object needs besides its name."""

    path: str
    fields: Object
    is_cached: bool = True  # otherwise, the apiserver passes every list and watch to the store

    def new(self, name: str, **fields: object) -> Object:
        """Return a new object."""
        return {"metadata": {"name": name}, **self.fields, **fields}


def events_in(namespace: str) -> Collection:
    """Return the Events of a namespace. The apiserver attaches them to leases."""
    subject = {"kind": "ConfigMap", "namespace": namespace, "name": "subject"}
    path = f"/api/v1/namespaces/{namespace}/events"
    return Collection(path, {"involvedObject": subject, "reason": "Tested"}, is_cached=False)


SECRETS = Collection("/api/v1/namespaces/load/secrets", {"stringData": {"text": "x" * 1000}})
WIDGETS = Collection(
    "/apis/anchor.test/v1/namespaces/load/widgets",
    {"apiVersion": "anchor.test/v1", "kind": "Widget"},
)
EVENTS = events_in("load")
COLLECTIONS = (SECRETS, WIDGETS, EVENTS)

_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
_DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
_NODE = "worker"


def create_definitions(api: Api) -> None:
    """Create the namespace of the three collections, and the CRD of the widgets."""
    api.create("/api/v1/namespaces", {"metadata": {"name": "load"}})
    schema = {"openAPIV3Schema": {"type": "object"}}
    specification = {
        "group": "anchor.test",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    api.create(_DEFINITIONS, {"metadata": {"name": "widgets.anchor.test"}, "spec": specification})
    wait_until_served(api, WIDGETS)


def wait_until_served(api: Api, collection: Collection) -> None:
    """Wait until the apiserver knows a collection and has filled its watch cache."""

    def listed() -> Object | None:
        try:
            return api.get(collection.path)
        except ApiError as error:
            if error.code not in {HTTPStatus.NOT_FOUND, HTTPStatus.TOO_MANY_REQUESTS}:
                raise
            return None

    eventually(f"{collection.path} is served", listed)


def create_deployment(api: Api) -> None:
    """Create a Deployment without replicas, and a Node without a kubelet for its pods."""
    capacity = {"cpu": "8", "memory": "8Gi", "pods": "1000"}
    api.create("/api/v1/nodes", {"metadata": {"name": _NODE}, "status": {"capacity": capacity}})
    labels = {"app": "web"}
    pod = {
        "containers": [{"name": "web", "image": "never-pulled"}],
        "tolerations": [{"operator": "Exists"}],  # the Node is never ready
        "terminationGracePeriodSeconds": 0,  # no kubelet confirms a deletion
    }
    specification = {
        "replicas": 0,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    api.create(_DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": specification})


def scale_deployment(api: Api, replicas: int) -> set[str]:
    """Scale the Deployment, wait for the controllers and the scheduler, and return the pod UIDs."""
    scaled = api.patch(f"{_DEPLOYMENTS}/web", {"spec": {"replicas": replicas}})

    def scheduled_pods() -> set[str]:
        status = api.get(f"{_DEPLOYMENTS}/web")["status"]
        observed = status.get("observedGeneration"), status.get("replicas")
        if observed != (scaled["metadata"]["generation"], replicas):
            return set()
        pods = api.get("/api/v1/namespaces/default/pods", labelSelector="app=web")["items"]
        if [pod["spec"].get("nodeName") for pod in pods] != [_NODE] * replicas:
            return set()
        return {pod["metadata"]["uid"] for pod in pods}

    return eventually(f"{replicas} pods are scheduled", scheduled_pods, poll_seconds=0.25)
