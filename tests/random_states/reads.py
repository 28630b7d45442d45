"""Every reading route and RPC, with random arguments, as an administrator or a narrow user.

The routes and their parameters come from the node's OpenAPI document, which another test compares
with the table of routes. A new ``GET`` route is therefore called without a change here.
"""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from tests.random_states.arguments import NARROW_USER
from tests.random_states.client import GATEWAY_PATHS
from tests.random_states.writes import json_item

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from tests.random_states.arguments import Arguments
    from tests.random_states.client import Client

    Read = Callable[[Client, Arguments, str], bytes | None]  # The last argument is a token.

_ENDLESS = {"GET /events", "GET /locks/wait", "health_watch"}  # Only their start is read.
_RPC_FIELDS: dict[str, Callable[[Arguments], dict]] = {
    "range": lambda draw: draw.range_request(),
    "range_stream": lambda draw: draw.key_range() | draw.some(revision=draw.revision(), limit=50),
    "txn": lambda draw: draw.txn_request(),
    "lease_time_to_live": lambda draw: {"ID": draw.lease(), "keys": draw.pick(False, True)},
    "hash_kv": lambda draw: draw.some(revision=draw.revision()),
    "leader": lambda draw: {"name": draw.lock_name()},
    "user_get": lambda _: {"name": NARROW_USER},
    "role_get": lambda _: {"role": "root"},
    **dict.fromkeys(("lease_leases", "member_list", "status", "alarm", "hash"), lambda _: {}),
    **dict.fromkeys(("snapshot", "health_check", "health_watch"), lambda _: {}),
    **dict.fromkeys(("auth_status", "user_list", "role_list"), lambda _: {}),
}


def all_reads(routes: dict[str, dict]) -> dict[str, Read]:
    """Return a function for each reading operation, given each route's OpenAPI description."""
    reads = {
        operation: partial(_get, operation, description)
        for operation, description in routes.items()
        if operation.startswith(("GET ", "HEAD "))
    }
    calls = {name: partial(_call, name) for name in _RPC_FIELDS}
    for name, call in (calls | {"watch": _watch_rpc, "observe": _observe}).items():
        reads[name] = partial(call, "grpc")
        if name in GATEWAY_PATHS:
            reads[f"POST {GATEWAY_PATHS[name]}"] = partial(call, "gateway")
    return reads | {"GET /watch": _watch_route, "POST /txn": _transact}


def _parameter_value(operation: str, parameter: dict, draw: Arguments) -> object:
    if "enum" in parameter["schema"]:
        return draw.pick(*parameter["schema"]["enum"])
    if parameter["schema"]["type"] == "boolean":
        return draw.pick("true", "true", "false")
    names = {"/users": NARROW_USER, "/locks": draw.lock_name(), "/livez": "process"}
    point = draw.pick(*[draw.revision()] * 5, "1s")
    values = {
        "key": draw.lock_key() if "/locks" in operation else draw.key(),
        "name": next((name for path, name in names.items() if path in operation), "leader"),
        "prefix": draw.prefix(),
        "after": draw.key(),
        "limit": draw.pick(1, 5, 100, 1000),
        "revision": draw.revision(),
        **dict.fromkeys(("at", "since", "until", "from", "to"), point),
        **dict.fromkeys(("delimiter", "separator", "contains"), draw.pick("/", "1")),
        **dict.fromkeys(("verbose", "serializable"), "true"),
        **dict.fromkeys(("If-Match", "If-None-Match"), "*"),
        "wait": "1ms",
        "heartbeat": "1s",
        "seconds": 10,
        "exclude": "leader",
        "Last-Event-ID": "1",
    }
    assert parameter["name"] in values, f"add a value for {parameter['name']} of {operation}"
    return values[parameter["name"]]


def _get(operation: str, description: dict, client: Client, draw: Arguments, token: str):
    headers = {"Accept": draw.pick(*description["responses"]["200"].get("content", ["*/*"]))}
    parameters = {}
    for each in description.get("parameters", ()):
        value = _parameter_value(operation, each, draw)
        if each.get("required") or draw.random() < 0.3:
            (headers if each["in"] == "header" else parameters)[each["name"]] = value
    consume = (lambda _: b"") if operation in _ENDLESS else b"".join
    return client.http(operation, headers=headers, token=token, consume=consume, **parameters)


def _call(name: str, api: str, client: Client, draw: Arguments, token: str):
    consume = next if name in _ENDLESS else b"".join
    return getattr(client, api)(name, _RPC_FIELDS[name](draw), token=token, consume=consume)


def _transact(client: Client, draw: Arguments, token: str):
    comparison = {**json_item("key", draw.prefix()), "mod_revision": {"<": draw.revision()}}
    gets = [json_item("get", draw.key())]
    body = {"if": [comparison | draw.some(prefix=True)], "then": gets, "else": gets}
    return client.http("POST /txn", body, token=token)


def _observe(api: str, client: Client, draw: Arguments, token: str):
    name = draw.lock_name()
    if client.grpc("leader", {"name": name}) is None:
        return None  # The stream would be silent.
    return getattr(client, api)("observe", {"name": name}, token=token, consume=next)


def _watch_route(client: Client, draw: Arguments, token: str):
    scope = draw.pick({"key": draw.key()}, {"prefix": draw.prefix()})
    consume = partial(catch_up, "http", client, draw, *scope.values())
    parameters = {**scope, "since": draw.revision(), **draw.some(previous="true")}
    headers = draw.some(Accept="text/event-stream")
    return client.http("GET /watch", headers=headers, token=token, consume=consume, **parameters)


def _watch_rpc(api: str, client: Client, draw: Arguments, token: str):
    fields = draw.key_range() | draw.some(prev_kv=True, fragment=True, filters=["NODELETE"])
    request = {"create_request": {**fields, "start_revision": draw.revision()}}
    consume = partial(catch_up, api, client, draw, fields["key"])
    return getattr(client, api)("watch", request, token=token, consume=consume)


def catch_up(
    api: str, client: Client, draw: Arguments, key: bytes, responses: Iterator[bytes]
) -> bytes:
    """Write a watched key, and read the watch until that change arrives or it is cancelled."""
    marker, received = draw.unique().encode(), b""
    assert client.grpc("put", {"key": key, "value": marker})
    ends = marker, b64encode(marker), b'"canceled":true'
    for response in responses:
        received = received[-100:] + response
        is_cancelled = api == "grpc" and pb.WatchResponse.FromString(response).canceled
        if is_cancelled or any(end in received for end in ends):
            return received
    raise AssertionError(f"the watch has ended early: {received[-300:]}")
