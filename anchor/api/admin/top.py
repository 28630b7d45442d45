"""``GET /top``: the busiest keys, prefixes and clients of all members, and the slowest watchers."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Any

from anchor.api.http.responses import bad_request, json_response, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.store import caller_permissions
from anchor.conventions.json_fields import key_fields, prefix_fields
from anchor.node.inspection import missing_members
from anchor.node.monitoring.load_report import TOPIC, Load, Selection
from anchor.node.recorders.load_window import (
    SHOWN_KEY_BYTES,
    SLOT_SECONDS,
    WINDOW_SECONDS,
    bytes_of,
    prefixes_of,
    requests_of,
)
from anchor.security.permissions import ALL_KEYS

if TYPE_CHECKING:
    from collections.abc import Callable

    import falcon

    from anchor.api.store import ApiStore
    from anchor.documents import load as documents
    from anchor.node.monitoring.load_report import LaggingWatcher
    from anchor.node.recorders.load_meter import Client
    from anchor.node.recorders.load_window import Counts, Table

DEFAULT_LIMIT, MAX_LIMIT = 10, 100
# One sample of a rare key has the weight of many requests, so such estimates are not listed.
_MAX_RELATIVE_ERROR = 0.5


def get_top(store: ApiStore, req: falcon.Request, resp: falcon.Response) -> None:
    """Respond with the part of the recent load that the caller may see; raises Problem."""
    parameters = parse_query(raw_query(req), ("prefix", "seconds", "limit"))
    prefix = parameters.get("prefix", b"")
    seconds = _integer(parameters, "seconds", SLOT_SECONDS, WINDOW_SECONDS) or WINDOW_SECONDS
    limit = _integer(parameters, "limit", 1, MAX_LIMIT) or DEFAULT_LIMIT
    request = Selection(prefix, caller_permissions(store).reads).parameters(seconds)
    reports = store.admin.inspection.collect(TOPIC, request)
    permissions = caller_permissions(store)  # They may have changed meanwhile.
    load = Load(Selection(prefix, permissions.reads))
    for report in reports:
        if report.document is not None:
            load.add_report(report.member_id, report.document)
    document: documents.Load = {
        "seconds": max(round(load.seconds, 1), 0.1),
        "exact": load.is_exact,
        "restricted": permissions.reads != (ALL_KEYS,),
        "members": [report.member_id for report in reports if report.document is not None],
        "missing": missing_members(reports),
        **describe_load(load, limit, sees_state=permissions.sees_state),
    }
    send(json_response(document), resp)
    resp.set_header("Cache-Control", "no-store")


def _integer(parameters: dict[str, bytes], name: str, least: int, most: int) -> int | None:
    text = parameters.get(name)
    if text is None:
        return None
    if not (text.isdigit() and len(text) < 10 and least <= int(text) <= most):
        shown = text[:40].decode(errors="replace")
        raise bad_request(f"{name} is {shown!r}; give a whole number from {least} to {most}")
    return int(text)


def describe_load(load: Load, limit: int, *, sees_state: bool) -> documents.LoadTables:
    """Return the totals and the rankings. Totals and clients need the permission ``state``."""
    keys, prefixes, clients = load.tables
    watchers = heapq.nlargest(limit, load.watchers)
    return {
        "total": _count_fields(load.total) if sees_state else None,
        "keys": _rankings(keys, limit, _key_load),
        "prefixes": _rankings(_without_repeats(prefixes), limit, _prefix_load),
        "clients": _rankings(clients, limit, _client_load) if sees_state else None,
        "watchers": [_watcher_fields(watcher, sees_state=sees_state) for watcher in watchers],
    }


def _rankings[Row](
    table: Table, limit: int, row_of: Callable[[Any, Counts], Row]
) -> documents.Rankings[Row]:
    def ranking(amount_of: Callable[[Counts], float], variance: int) -> list[Row]:
        rows = [
            (-amount, name)
            for name, counts in table.items()
            if (amount := amount_of(counts))
            and counts[variance] <= (_MAX_RELATIVE_ERROR * amount) ** 2
        ]
        return [row_of(name, table[name]) for _, name in heapq.nsmallest(limit, rows)]

    return {"by_requests": ranking(requests_of, 4), "by_bytes": ranking(bytes_of, 5)}


def _without_repeats(prefixes: Table) -> Table:
    """Leave out each prefix whose requests all belong to one longer prefix."""
    repeats = {
        shorter
        for prefix, counts in prefixes.items()
        for shorter in prefixes_of(prefix[:-1])
        if shorter in prefixes and requests_of(prefixes[shorter]) < requests_of(counts) + 0.5
    }
    return {prefix: counts for prefix, counts in prefixes.items() if prefix not in repeats}


def _count_fields(counts: Counts) -> documents.Counts:
    reads, writes, read_bytes, written_bytes = map(round, counts[:4])
    return {
        "requests": reads + writes,
        "reads": reads,
        "writes": writes,
        "bytes": read_bytes + written_bytes,
        "read_bytes": read_bytes,
        "written_bytes": written_bytes,
    }


def _key_fields(key: bytes, *, is_prefix: bool) -> documents.BusyKey:
    is_truncated = len(key) > SHOWN_KEY_BYTES
    shown = _whole_characters(key[:SHOWN_KEY_BYTES]) if is_truncated else key
    return {**key_fields(shown), "is_prefix": is_prefix, "truncated": is_truncated}


def _whole_characters(start: bytes) -> bytes:
    """Remove a UTF-8 character that was cut, so that the start of a text is still text."""
    try:
        start.decode()
    except UnicodeDecodeError as error:
        if error.reason == "unexpected end of data":
            return start[: error.start]
    return start


def _key_load(name: tuple[bytes, bool], counts: Counts) -> documents.KeyLoad:
    return {**_key_fields(name[0], is_prefix=name[1]), **_count_fields(counts)}


def _prefix_load(prefix: bytes, counts: Counts) -> documents.PrefixLoad:
    return {**prefix_fields(prefix), **_count_fields(counts)}


def _client_load(client: Client, counts: Counts) -> documents.ClientLoad:
    return {**_client_fields(client), **_count_fields(counts)}


def _client_fields(client: Client) -> documents.BusyClient:
    return {"client": client[0], "user": client[1] or None, "api": client[2]}


def _watcher_fields(watcher: LaggingWatcher, *, sees_state: bool) -> documents.Watcher:
    client = _client_fields(watcher.client)
    if not sees_state:
        client["client"] = client["user"] = None
    return {
        **_key_fields(watcher.key, is_prefix=watcher.is_prefix),
        "member": watcher.member_id,
        **client,
        "behind_seconds": round(watcher.behind_seconds, 1),
        "behind_revisions": watcher.behind_revisions,
    }
