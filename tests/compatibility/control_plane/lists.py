"""The ways to list a collection. Each takes another path through the apiserver and the store."""

from __future__ import annotations

from contextlib import closing

from tests.compatibility.control_plane.history import ADDED, Listing
from tests.support.etcd.control_plane_api import Api, ApiError, Object, name_of, revision_of

PAGE_SIZE = 4


def consistent_list(api: Api, path: str) -> Listing:
    """List in one response. The watch cache requests progress until it is up to date."""
    response = api.get(path)
    return _listing("consistent list", response, response["items"])


def paged_list(api: Api, path: str) -> Listing:
    """List in pages, which all have the revision of the first."""
    first = page = api.get(path, limit=PAGE_SIZE)
    items = list(first["items"])
    while token := page["metadata"].get("continue"):
        page = api.get(path, limit=PAGE_SIZE, **{"continue": token})
        items += page["items"]
    return _listing("paged list", first, items)


def streaming_list(api: Api, path: str) -> Listing:
    """List through a watch, which sends the objects and then a bookmark."""
    items = []
    events = api.watch(path, sendInitialEvents="true", resourceVersionMatch="NotOlderThan")
    with closing(events):
        for kind, item in events:
            if kind == ADDED:
                items.append(item)
            elif "k8s.io/initial-events-end" in item["metadata"].get("annotations", {}):
                return _listing("streaming list", item, items)
    raise ApiError(0, f"the streaming list of {path} ended before its bookmark")


def list_not_older_than(api: Api, path: str, revision: int) -> Listing:
    """List at a revision or later. The watch cache waits for it, and otherwise responds 504."""
    response = api.get(path, resourceVersion=revision, resourceVersionMatch="NotOlderThan")
    listing = _listing("list not older than a revision", response, response["items"])
    return listing._replace(min_revision=revision)


def list_exactly_at(api: Api, path: str, revision: int) -> Listing:
    """List at a past revision. The response is 410 if that revision is compacted."""
    response = api.get(path, resourceVersion=revision, resourceVersionMatch="Exact")
    return _listing("list at a revision", response, response["items"])._replace(revision=revision)


def _listing(kind: str, versioned: Object, items: list[Object]) -> Listing:
    return Listing(kind, revision_of(versioned), [(name_of(i), revision_of(i)) for i in items])
