"""``/kv`` itself: lists keys, and writes many in one request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.request_headers import CONDITION_NAMES
from anchor.api.http.responses import Problem, bad_request, send
from anchor.api.http.wsgi import asked_of
from anchor.api.kv.bulk_import import Loads
from anchor.api.kv.listing import Listing, parameters_of
from anchor.api.kv.ndjson import PIECE_CHARACTERS, write_line, write_lines
from anchor.api.kv.single_key import consistency_of
from anchor.api.kv.transactions import Deletions
from anchor.system.yielding import give_way

if TYPE_CHECKING:
    from collections.abc import Iterator

    import falcon

    from anchor.api.limits import Limits
    from anchor.api.store import Entries, Store
    from anchor.node.consistency import Consistency

NDJSON = "application/x-ndjson"

# What asks for more than that something be written.
_CONDITIONS = (*CONDITION_NAMES, "Content-Range")


class ManyKeys:
    """``/kv``."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._timeout = limits.request_timeout
        self._list = Listing(store, limits)
        self._load = Loads(store, limits)
        self._delete = Deletions(store, limits.request_timeout)

    def on_get(self, req: falcon.Request, resp: falcon.Response) -> None:
        """List keys; or with values, as lines, where those are asked for."""
        consistency = consistency_in(req)
        if NDJSON in map(_media_type, req.accept.split(",")):
            self._export(req, resp, consistency)
        else:
            send(self._list(query_of(req), consistency), resp)
        resp.set_header("Cache-Control", "no-store")
        resp.set_header("Vary", "Accept")
        resp.set_header("X-Consistency", consistency.value)
        self._say_state(resp)

    def _export(self, req: falcon.Request, resp: falcon.Response, consistency: Consistency) -> None:
        asked = parameters_of(query_of(req), ("prefix", "revision"))
        revision = self._list.revision_in(asked)
        prefix = asked.get("prefix", b"")
        entries = self._store.entries(prefix, consistency, self._timeout, revision)
        resp.content_type = NDJSON
        resp.set_header("X-Applied-Index", str(entries.moment.applied_index))
        if entries.moment.revision:
            resp.set_header("X-Revision", str(revision or entries.moment.revision))
        resp.stream = EntryLines(entries)
        if req.method == "HEAD":
            entries.close()
            resp.stream = iter(())  # as for a backup

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Write what the lines of the body say."""
        parameters_of(query_of(req), ())
        if _media_type(req.content_type or "") != NDJSON:
            raise Problem(415, "unsupported_media_type", f"many keys are written as {NDJSON}")
        for name in _CONDITIONS:
            if req.get_header(name) is not None:
                raise Problem(501, "not_implemented", f"{name} is for one key; nothing was done")
        send(self._load(req.env["wsgi.input"].read), resp)
        resp.set_header("X-Applied-Index", str(self._store.applied_index))
        self._say_state(resp)

    def on_delete(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Delete the keys below a prefix, as many as one command may."""
        asked = parameters_of(query_of(req), ("prefix", "all"))
        prefix = asked.get("prefix", b"")
        if asked.get("all", b"false") not in {b"true", b"false"} or (
            bool(prefix) == (asked.get("all") == b"true")
        ):
            detail = "give the prefix of the keys to delete; all keys go with all=true"
            raise bad_request(f"{detail}; nothing was done")
        send(self._delete(prefix, asked_of(req.env).conditions), resp)
        resp.set_header("X-Applied-Index", str(self._store.applied_index))
        self._say_state(resp)

    def _say_state(self, resp: falcon.Response) -> None:
        resp.set_header("X-Raft-Leader", self._store.leader_id or "")
        resp.set_header("X-Raft-Term", str(self._store.term))


class EntryLines:
    """Keys and values as lines, made while they are sent."""

    def __init__(self, entries: Entries) -> None:
        self._entries = entries

    def __iter__(self) -> Iterator[bytes]:
        """Give some lines at a time, or a part of a long one, and others a turn between."""
        for entries in self._entries:
            *others, last = entries  # only the last of some can be large
            if len(last[1]) <= PIECE_CHARACTERS:
                yield write_lines(entries)
                continue
            if others:  # nothing at all would end a chunked body
                yield write_lines(others)
            for part in write_line(last):
                yield part
                give_way()

    def close(self) -> None:
        """Let go of the state."""
        self._entries.close()


def _media_type(element: str) -> str:
    """Give the type that an element of Accept, or a Content-Type, names."""
    return element.partition(";")[0].strip().lower()


def consistency_in(req: falcon.Request) -> Consistency:
    """Read how fresh an answer has to be; raises a Problem."""
    asked = req.get_header("X-Consistency")
    return consistency_of(None if asked is None else asked.encode("latin-1"))


def query_of(req: falcon.Request) -> bytes:
    """Give what follows the question mark, as it was sent."""
    query: str = req.env["QUERY_STRING"]
    return query.encode("latin-1")
