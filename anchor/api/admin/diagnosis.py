"""``GET /cluster``, ``GET /applications`` and ``GET /doctor``.

Their status is 200 whatever the health of the cluster.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from anchor.api.http.responses import (
    bad_request,
    json_response,
    send,
)
from anchor.api.http.target import parse_query
from anchor.api.store import caller_permissions
from anchor.conventions.instance_states import PROBLEMS, verdict_of
from anchor.diagnostics.applications import summarize
from anchor.diagnostics.cluster import describe_cluster
from anchor.event_loop.yielding import import_in_thread, yielding
from anchor.security.permissions import single_key_range

if TYPE_CHECKING:
    import falcon

    from anchor.api.admin.key_searches import KeySearches
    from anchor.api.store import ApiStore
    from anchor.documents.diagnostics import Applications
    from anchor.node.store import Store


_MIN_TIMEOUT_SECONDS = 1.0
_MAX_PROBLEMS = 20  # of each kind that ``doctor`` names


def get_cluster(store: Store, _req: falcon.Request, resp: falcon.Response) -> None:
    """Describe the cluster. This needs no leader, and the status is 200 whatever the health."""
    timeout_seconds = max(_MIN_TIMEOUT_SECONDS, store.state.election_timeout_seconds)
    reports = store.admin.inspection.collect("status", timeout_seconds=timeout_seconds)
    send(json_response(describe_cluster(store.admin.membership.members(), reports)), resp)


def get_applications(
    store: Store, searches: KeySearches, _req: falcon.Request, resp: falcon.Response
) -> None:
    """Summarize the cached searches. This contacts no other member, so it is cheap to poll."""
    topics = summarize(searches.results(), has_leader=bool(store.state.leader_id))
    document: Applications = {"topics": topics}
    send(json_response(document), resp)


def get_findings(
    store: ApiStore, searches: KeySearches, req: falcon.Request, resp: falcon.Response
) -> None:
    """Run the checks. With ``reports=true``, also return what they were given."""
    import_in_thread("anchor.diagnostics.doctor")
    from anchor.diagnostics.doctor import examine  # noqa: PLC0415 - rare

    query = parse_query(req.query_string.encode("latin-1"), ("reports",))
    reports = query.get("reports", b"false")
    if reports not in {b"true", b"false"}:
        raise bad_request("reports is neither true nor false")
    found = {name: _abridged(each) for name, each in searches.results().items()}
    document = examine(
        store.admin.inspection,
        store.state.member_id,
        lambda key: caller_permissions(store).may_read(single_key_range(key)),
        {**found, "issuers": store.issuer_keys.review()},
        with_reports=reports == b"true",
    )
    send(json_response(document), resp)


def _abridged(search: dict[str, Any]) -> dict[str, Any]:
    """Keep the first problems of each kind, and count those that are ``omitted``."""
    counts = yielding(search.get("counts", {}).items())
    lists = {name: search.get(name, ()) for name in ("problems", "failed", "paused", "broken")}
    lists["counts"] = [each for each in counts if verdict_of(each[1]) in PROBLEMS]
    kept = {name: type(search[name])(lists[name][:_MAX_PROBLEMS]) for name in lists.keys() & search}
    omitted = sum(max(0, len(each) - _MAX_PROBLEMS) for each in lists.values())
    return search | kept | {"omitted": omitted}
