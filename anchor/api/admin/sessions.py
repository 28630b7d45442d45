"""``GET /sessions``: lists sessions and etcd leases, one page at a time.

A session is named by its number, as in a key's ``ends`` field and in etcd's list of leases. The
other half of its id is a secret and is never listed.
"""

from __future__ import annotations

import re
from itertools import islice
from typing import TYPE_CHECKING

from anchor.api.http.responses import bad_request, json_response, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import raw_query
from anchor.api.kv.collection import request_consistency
from anchor.api.kv.listing import parse_limit
from anchor.fsm import Expiry
from anchor.fsm.commands import NUMBER_BYTES, SESSION_ID_BYTES
from anchor.security.users import name_of_identity

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits
    from anchor.node.reads.listing import ListedSession
    from anchor.node.store import Store

_NUMBER = re.compile(rb"[0-9A-Fa-f]{16}")
_AFTER_EVERY_TOKEN = b"\xff" * SESSION_ID_BYTES


def list_sessions(store: Store, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """Return a page of sessions; raises Problem or NodeError."""
    consistency = request_consistency(req)
    parameters = parse_query(raw_query(req), ("after", "limit"))
    limit, start = parse_limit(parameters), _start(parameters.get("after", b""))
    store.read(b"", consistency, limits.request_timeout)
    page = [_describe(store, each) for each in islice(store.reads.sessions_from(start), limit + 1)]
    next_after = page[limit - 1]["session"] if len(page) > limit else None
    send(json_response({"sessions": page[:limit], "next": next_after}), resp)
    resp.set_header("X-Consistency", consistency.value)


def _describe(store: Store, listed: ListedSession) -> dict[str, object]:
    session = listed.session
    ttl_seconds = session.ttl_ms / 1000
    return {
        "session": session.id[:NUMBER_BYTES].hex(),
        "owner": name_of_identity(session.owner) or None,
        "ttl_seconds": int(ttl_seconds) if ttl_seconds.is_integer() else ttl_seconds,
        "seconds_left": round(store.state.seconds_left(Expiry(session=session.id)), 1),
        "keys": listed.key_count,
    }


def _start(after: bytes) -> bytes:
    """Return the lowest id that follows the session with this number; raises Problem."""
    if not after:
        return b""
    if not _NUMBER.fullmatch(after):
        raise bad_request('after is not 16 hexadecimal digits; pass the previous page\'s "next"')
    return bytes.fromhex(after.decode()) + _AFTER_EVERY_TOKEN
