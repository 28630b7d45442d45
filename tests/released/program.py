"""A program that uses the keys, history, locks and members through ``anchor.client``.

Usage: ``python …/program.py ENDPOINTS MEMBER ADDRESS HTTP_ADDRESS``. The program runs with the
packages of the last release or of this version. The cluster must be empty, led by ``node1``, and
have MEMBER as a learner; MEMBER is a learner again afterwards. Without MEMBER the cluster must have
no leader. The output is the result of each call, as JSON.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from anchor.client import (
    Client,
    ClientError,
    CommitUnknown,
    Entry,
    Key,
    KeyPage,
    ListedKey,
    NoLeader,
    PreconditionFailed,
    Refused,
    Unreachable,
)

TIMEOUT = 60.0  # timeout in seconds, long enough for a busy machine

results: list[tuple[str, object]] = []


class RecordingClient:
    """Wraps a client and records the results of its methods."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self._client, name)

        def call(*arguments: object, **named: object) -> Any:
            result = outcome_of(lambda: method(*arguments, **named))
            results.append((name, {"mod_index": result} if name.startswith("put") else result))
            return result

        return call


def outcome_of(call: Callable[[], object]) -> object:
    """Return the call's result, or a description of the error that it raises."""
    try:
        return call()
    except PreconditionFailed as error:
        return {"raised": "PreconditionFailed", "mod_index": error.mod_index}
    except Refused as error:
        known = {name: getattr(error, name) for name in ("code", "status", "detail", "lines_done")}
        return {"raised": "Refused", **known}
    except (CommitUnknown, NoLeader, Unreachable) as error:
        return {"raised": type(error).__name__}


def use_keys(client: RecordingClient) -> None:
    """Use reads and writes, with and without conditions."""
    first = client.put(key="a", value=b"\x00\xff", timeout=TIMEOUT)
    client.put_if(key="a", value="2", mod_index=first, timeout=TIMEOUT)
    client.put_if(b"a", b"3", first)
    client.put_if("b", "1", 0)
    client.get(key="a", consistency="stale", timeout=TIMEOUT)
    client.get("nothing")
    client.get("k" * 5000)
    client.entry(key=b"a", consistency="lease", timeout=TIMEOUT)
    client.entry("nothing")
    client.load(lines=b'{"key":"c/1","value":"1"}\n', timeout=TIMEOUT)
    client.load(b'{"key":"c/2","value":"2"}\n{')
    client.keys(
        prefix="", after="a", limit=2, delimiter="/", consistency="linearizable", timeout=TIMEOUT
    )
    client.keys("c/")
    client.delete_if(key="a", mod_index=first, timeout=TIMEOUT)
    client.delete_if("b", client.entry("b").mod_index)
    client.delete(key="a", timeout=TIMEOUT)


def use_history(client: RecordingClient, endpoint: str) -> None:
    """Use TTLs, past revisions, transactions and watches."""
    first = client.put("h/a", "1", ttl=3600)
    revision = client.entry("h/a").mod_revision
    client.put_if("h/a", "2", first, ttl=3600)
    client.get("h/a", revision=revision)
    client.entry("h/a", revision=revision)
    client.keys("h/", revision=revision)
    key = Key("h/b")
    for _ in range(2):
        client.txn(if_=[key.version == 0], then=[key.put("3")], else_=[key.get()], timeout=TIMEOUT)
    client.txn_json(transaction=b'{"then": [{"delete": "h/b"}]}', timeout=TIMEOUT)
    client.delete_prefix(prefix="h/", timeout=TIMEOUT)
    with client.watch(
        key=None, prefix="h/", since=revision, previous=True, on_lost=None, on_quiet=None
    ) as watch:
        results[-1] = ("watch", [next(watch) for _ in range(4)])
    client.ping(endpoint=endpoint)
    client.why_not_ready(endpoint=endpoint, timeout=TIMEOUT)
    client.administer(method="POST", path="/users/app", content={}, timeout=TIMEOUT)


def use_locks(client: RecordingClient) -> None:
    """Hold a lock and win an election."""
    with client.lock(name="job", wait=TIMEOUT, ttl=TIMEOUT, value="me", on_lost=None) as lock:
        results[-1] = ("lock", [lock.lost, lock.token > 0])
    election = client.election(name="job", ttl=TIMEOUT)
    with election.campaign("me", wait=TIMEOUT):
        results[-1] = ("election", election.leader().value)


def use_members(
    client: RecordingClient, endpoint: str, member: str, address: str, http_address: str
) -> None:
    """Use the status and membership methods."""
    client.status(endpoint=endpoint, timeout=TIMEOUT)
    events = client.events(endpoint=endpoint, since=0, wait=0.1)["events"]
    results[-1] = ("events", events[0])  # the number of events depends on timing
    before = client.members(timeout=TIMEOUT)
    client.join(
        member_id=member, address=address, http_address=http_address, voter=False, timeout=TIMEOUT
    )
    client.promote(member_id=member, timeout=TIMEOUT)
    members = [
        {"id": each["id"], "addr": each["address"], "voter": each["role"] != "learner"}
        for each in before
    ]
    client.replace_members(members=members, force=False, timeout=TIMEOUT)
    client.transfer_leadership(member_id="node2", timeout=TIMEOUT)
    client.transfer_leadership("node1")
    client.leader(timeout=TIMEOUT)
    client.remove(member_id="nobody", timeout=TIMEOUT)


class HangUpHandler(BaseHTTPRequestHandler):
    """Closes the connection without responding."""

    def do_PUT(self) -> None:
        """Send no response."""
        self.close_connection = True

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


def use_errors() -> None:
    """Provoke the errors that a healthy cluster never causes, and construct the public types."""
    server = HTTPServer(("127.0.0.1", 0), HangUpHandler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    silent = RecordingClient(Client(f"127.0.0.1:{server.server_port}", timeout=0.5, sessions=False))
    silent.put("a", "1")
    server.shutdown()
    RecordingClient(Client(["127.0.0.1:1"], timeout=TIMEOUT, patience=0.1)).get("a")
    listed = ListedKey(key=b"k", is_prefix=True, mod_index=0, version=0, size_bytes=0)
    constructed = (
        Entry(key=b"k", value=b"v", create_index=1, mod_index=2, version=3),
        KeyPage(entries=(listed,), next=None),
        *map(str, (PreconditionFailed(mod_index=3), Refused(code="c", detail="d", status=4))),
    )
    errors = (CommitUnknown, NoLeader, PreconditionFailed, Refused, Unreachable)
    results.append(("made", [*constructed, all(issubclass(each, ClientError) for each in errors)]))


def to_json(value: object) -> object:
    """Convert a result to a JSON type."""
    if is_dataclass(value):
        return {each.name: getattr(value, each.name) for each in fields(value)}
    return value.decode("latin-1") if isinstance(value, bytes) else str(value)


def main(endpoints: str, *extra: str) -> None:
    """Run the calls and print the results."""
    with Client(endpoints, timeout=6, patience=6, sessions=bool(extra), sleep=time.sleep) as client:
        recording = RecordingClient(client)
        if extra:
            use_keys(recording)
            use_history(recording, client.endpoints[0])
            use_locks(recording)
            use_members(recording, client.endpoints[0], *extra)
            use_errors()
            results.append(("attributes", [client.endpoints, client.timeout, client.patience]))
        else:
            recording.leader()
            recording.get("a", consistency="stale")
        recording.close()
    print(json.dumps(results, default=to_json))


if __name__ == "__main__":
    main(*sys.argv[1:])
