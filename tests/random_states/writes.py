"""Every kind of write. Each function in ``WRITES`` is one step of a random sequence."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING

from anchor.etcd.election_pb2 import CampaignResponse
from anchor.fsm import prefix_end
from tests.random_states.arguments import BUSY_KEYS, CONTENDED_LOCK, DIRECTORIES
from tests.random_states.thresholds import LARGE_LEASE_KEYS, MAX_RECORDS_PER_STEP
from tests.support.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tests.random_states.arguments import Arguments
    from tests.random_states.client import Client

LONG_TTL_SECONDS = 3600
MANY = MAX_RECORDS_PER_STEP + 20  # too many to read in one step
_TXN_PUTS = 100


def json_item(field: str, key: bytes, value: bytes | None = None) -> dict[str, str]:
    """Return a line of an import, or an operation of ``POST /txn``."""
    item = {field: b64encode(key).decode(), "key_encoding": "base64"}
    if value is not None:
        item |= {"value": b64encode(value).decode(), "encoding": "base64"}
    return item


def _import(client: Client, items: Iterable[dict]) -> None:
    body = "\n".join(map(json.dumps, items)).encode()
    assert client.http("POST /kv", body, headers={"Content-Type": "application/x-ndjson"})


def _grant(client: Client, draw: Arguments, ttl_seconds: int = LONG_TTL_SECONDS) -> int:
    lease = 1 + draw.getrandbits(draw.pick(40, 62))
    assert client.grpc("lease_grant", {"ID": lease, "TTL": ttl_seconds})
    draw.leases.append(lease)
    return lease


def _attach(client: Client, draw: Arguments, lease: int, directory: bytes, count: int) -> None:
    keys = (b"%s%d" % (directory, number) for number in range(count))
    puts = [{"key": key, "value": draw.value(), "lease": lease} for key in keys]
    _put_all(client, puts)


def _put_all(client: Client, puts: list[dict]) -> None:
    for start in range(0, len(puts), _TXN_PUTS):
        operations = [{"request_put": each} for each in puts[start : start + _TXN_PUTS]]
        client.grpc("txn", {"success": operations})


def write_keys(client: Client, draw: Arguments) -> None:
    key = draw.key()
    for operation in ("POST /kv/{key}", "DELETE /kv/{key}", "PUT /kv/{key}"):
        headers = draw.some(**{"Idempotency-Key": draw.unique(), "X-Message": "a reason"})
        body = None if operation.startswith("DELETE") else draw.value()
        client.http(operation, body, key=key, headers=headers)
    condition = {draw.pick("If-Match", "If-None-Match"): "*"}
    ttl = draw.pick("1s", "1h")
    client.http("PUT /kv/{key}", draw.value(), key=draw.key(), ttl=ttl, headers=condition)


def put(client: Client, draw: Arguments) -> None:
    value = draw.pick({"value": draw.value()}, {"ignore_value": True})
    lease = draw.pick({}, {"lease": draw.lease()}, {"ignore_lease": True})
    client.grpc("put", {"key": draw.key(), **value, **lease, **draw.some(prev_kv=True)})


def delete_prefix(client: Client, draw: Arguments) -> None:
    client.http("DELETE /kv", prefix=draw.pick(*DIRECTORIES) + draw.pick(b"", b"1", b"2"))


def delete_range(client: Client, draw: Arguments) -> None:
    client.grpc("delete_range", draw.key_range() | draw.some(prev_kv=True))


def transact(client: Client, draw: Arguments) -> None:
    stored = {"key": draw.key(), "value": draw.value(), **draw.some(lease=draw.lease())}
    writes = draw.some(request_put=stored, request_delete_range=draw.key_range())
    operations = ({kind: fields | draw.some(prev_kv=True)} for kind, fields in writes.items())
    draw.pick(client.grpc, client.gateway)("txn", draw.txn_request(*operations))
    then = [
        json_item("put", draw.key(), draw.value()) | draw.some(ttl="1s"),
        json_item("delete", draw.key()) | draw.some(prefix=True),
        json_item("get", draw.key()),
    ]
    client.http("POST /txn", {"then": then})


def import_many_keys(client: Client, draw: Arguments) -> None:
    directory, lifetime = draw.pick(*DIRECTORIES), draw.some(ttl="1h")
    keys = (b"%s%d" % (directory, number) for number in range(MANY))
    _import(client, (json_item("key", key, draw.value()) | lifetime for key in keys))


def lengthen_history(client: Client, draw: Arguments) -> None:
    """Change one key many times and then another, so that each is both busy and long unchanged."""
    for key in draw.sample(BUSY_KEYS, 2):
        change = json_item("key", key, b"busy")
        cycle = [draw.pick(change, json_item("delete", key)), change]
        _import(client, cycle * MAX_RECORDS_PER_STEP)


def use_session(client: Client, draw: Arguments) -> None:
    """Queue for a lock or a semaphore as anchor's client does, and make a deduplicated write."""
    for is_closed in draw.sample((False, True), 2):
        response = client.http("POST /sessions", {"ttl_seconds": LONG_TTL_SECONDS})
        session = json.loads(response)["session"]
        key = b"%s/%s" % (draw.lock_name(), session[:16].encode())
        draw.leases.append(int(session[:16], 16))
        draw.lock_keys.append(key)
        for each in (key, draw.pick(key + b".limit=2", draw.key())):
            client.http("PUT /kv/{key}", draw.value(), key=each, session=session)
        headers = {"X-Session": session, "X-Sequence": "1"}
        client.http("PUT /kv/{key}", draw.value(), key=draw.key(), headers=headers)
        client.http("POST /sessions/{session}/keepalive", session=session)
        if is_closed:
            client.http("DELETE /sessions/{session}", session=session)


def hold_lock(client: Client, draw: Arguments) -> None:
    lease, name = _grant(client, draw), f"app/leader-{draw.unique()}".encode()
    assert client.grpc("lock", {"name": name, "lease": lease})
    draw.lock_keys.append(b"%s/%x" % (name, lease))


def queue_many_waiters(client: Client, draw: Arguments) -> None:
    leases = [_grant(client, draw) for _ in range(MANY)]
    puts = [{"key": b"%s/%x" % (CONTENDED_LOCK, lease), "lease": lease} for lease in leases]
    _put_all(client, puts)
    draw.lock_keys.append(puts[-1]["key"])


def unlock(client: Client, draw: Arguments) -> None:
    client.grpc("unlock", {"key": draw.lock_key()})


def campaign(client: Client, draw: Arguments) -> None:
    fields = {"name": f"jobs/leader-{draw.unique()}".encode(), "lease": _grant(client, draw)}
    leader = CampaignResponse.FromString(client.grpc("campaign", fields)).leader
    draw.lock_keys.append(leader.key)
    client.grpc("proclaim", {"leader": leader, "value": draw.value()})
    client.grpc("resign", {"leader": leader})


def attach_keys(client: Client, draw: Arguments) -> None:
    """Attach keys to an earlier lease, or to one that soon expires."""
    lease = draw.pick(draw.lease(), _grant(client, draw, ttl_seconds=1))
    _attach(
        client,
        draw,
        lease,
        draw.pick(*DIRECTORIES),
        draw.pick(2, LARGE_LEASE_KEYS + 1, LARGE_LEASE_KEYS * 3, MANY),
    )
    client.grpc("lease_keep_alive", {"ID": lease}, consume=next)


def revoke(client: Client, draw: Arguments) -> None:
    client.grpc("lease_revoke", {"ID": draw.lease()})


def end_large_lease(client: Client, draw: Arguments) -> None:
    hold_lock(client, draw)
    lease = draw.leases[-1]
    _attach(
        client,
        draw,
        lease,
        draw.pick(*DIRECTORIES),
        draw.pick(LARGE_LEASE_KEYS + 1, LARGE_LEASE_KEYS * 3, MANY),
    )
    assert client.grpc("lease_revoke", {"ID": lease})


def change_users(client: Client, draw: Arguments) -> None:
    name = f"user-{draw.unique()}"
    token = json.loads(client.http("POST /users/{name}/tokens", {"state": True}, name=name))
    client.http("POST /users/{name}", {"grant": {"read": [{"prefix": "jobs/"}]}}, name=name)
    client.http("DELETE /tokens/{token_id}", token_id=token["id"])
    client.http("DELETE /users/{name}", name=name)


def change_roles(client: Client, draw: Arguments) -> None:
    name, prefix = f"role-{draw.unique()}", draw.prefix()
    keys = {"key": prefix, "range_end": prefix_end(prefix)}
    client.grpc("user_add", {"name": name, "options": {"no_password": True}})
    client.grpc("role_add", {"name": name})
    client.grpc("role_grant_permission", {"name": name, "perm": keys})
    client.grpc("user_grant_role", {"user": name, "role": name})
    client.grpc("role_revoke_permission", {"role": name, **keys})
    client.grpc("user_revoke_role", {"name": name, "role": name})
    client.grpc("role_delete", {"role": name})
    client.grpc("user_delete", {"name": name})


def defragment(client: Client, _draw: Arguments) -> None:
    client.grpc("defragment", {})


def compact(client: Client, draw: Arguments) -> None:
    """Compact up to an earlier write or a new one, through both APIs."""
    client.grpc("put", {"key": draw.key()})
    revision = draw.pick(*draw.revisions[1:], draw.revisions[-1] + 1)
    client.http("POST /compact", {"revision": revision - 1})
    client.grpc("compact", {"revision": revision, **draw.some(physical=True)})


def erase(client: Client, draw: Arguments) -> None:
    index = json.loads(client.http("POST /erase", {"revision": draw.revision()}))["index"]
    eventually(
        "the erasure is complete",
        lambda: json.loads(client.http("POST /erase", {"index": index}))["erased"],
    )


WRITES = (
    *(write_keys, put, transact, attach_keys, end_large_lease) * 3,
    delete_prefix,
    delete_range,
    import_many_keys,
    lengthen_history,
    use_session,
    hold_lock,
    unlock,
    campaign,
    revoke,
    change_users,
    change_roles,
)
CLEANUPS = (compact, erase, defragment)
