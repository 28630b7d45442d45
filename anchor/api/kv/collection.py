"""``/kv``: lists, exports, imports and deletes many keys in one request."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.http.responses import Problem, bad_request, send
from anchor.api.http.target import parse_query
from anchor.api.http.wsgi import CONDITION_HEADER_NAMES, raw_query, request_headers
from anchor.api.kv.listing import list_keys
from anchor.api.kv.ndjson import CHUNK_CHARACTERS, write_line, write_lines
from anchor.api.kv.points import READ_AS, Points
from anchor.api.kv.single_key import parse_consistency
from anchor.api.kv.transactions import delete_prefix
from anchor.conventions import packed_pages
from anchor.event_loop.yielding import yield_to_loop

if TYPE_CHECKING:
    from collections.abc import Iterator

    import falcon

    from anchor.api.kv.bulk_import import BulkImporter
    from anchor.api.limits import Limits
    from anchor.api.store import ApiStore
    from anchor.node.consistency import Consistency
    from anchor.node.reads.listing import EntryStream

NDJSON = "application/x-ndjson"

# Headers that make a write conditional or partial, which an import does not support.
_UNSUPPORTED_HEADERS = (*CONDITION_HEADER_NAMES, "Content-Range")


def get_keys(store: ApiStore, limits: Limits, req: falcon.Request, resp: falcon.Response) -> None:
    """List keys, or export keys and values if the client accepts NDJSON."""
    consistency = request_consistency(req)
    accepted = {*map(_media_type, req.accept.split(","))}
    if NDJSON in accepted:
        _export(store, limits, req, resp, consistency)
    else:
        may_pack = packed_pages.MEDIA_TYPE in accepted
        send(list_keys(store, limits, raw_query(req), consistency, may_pack=may_pack), resp)
    resp.set_header("Cache-Control", "no-store")
    resp.set_header("Vary", "Accept")
    resp.set_header("X-Consistency", consistency.value)
    _set_raft_headers(store, resp)


def _export(
    store: ApiStore,
    limits: Limits,
    req: falcon.Request,
    resp: falcon.Response,
    consistency: Consistency,
) -> None:
    parameters = parse_query(raw_query(req), ("prefix", "revision", "at"))
    points = Points(parameters)
    revision = points.revision(store, consistency, limits.request_timeout)
    prefix = parameters.get("prefix", b"")
    entries = store.reads.entries(prefix, consistency, limits.request_timeout, revision)
    resp.content_type = NDJSON
    if points.readings:
        resp.set_header(READ_AS, points.readings)
    resp.set_header("X-Applied-Index", str(entries.position.applied_index))
    if entries.position.revision:
        resp.set_header("X-Revision", str(revision or entries.position.revision))
    resp.stream = ExportStream(entries)
    if req.method == "HEAD":
        entries.close()
        resp.stream = iter(())  # no stream at all would send Content-Length: 0


def import_keys(
    store: ApiStore, importer: BulkImporter, req: falcon.Request, resp: falcon.Response
) -> None:
    """Import the NDJSON lines in the body."""
    parse_query(raw_query(req), ())
    if _media_type(req.content_type or "") != NDJSON:
        raise Problem(415, "unsupported_media_type", f"many keys are written as {NDJSON}")
    for name in _UNSUPPORTED_HEADERS:
        if req.get_header(name) is not None:
            raise Problem(501, "not_implemented", f"{name} is for one key")
    send(importer(req.env["wsgi.input"].read), resp)
    resp.set_header("X-Applied-Index", str(store.state.applied_index))
    _set_raft_headers(store, resp)


def delete_keys(
    store: ApiStore, limits: Limits, req: falcon.Request, resp: falcon.Response
) -> None:
    """Delete the keys with a prefix, up to the limit of one command."""
    parameters = parse_query(raw_query(req), ("prefix", "all"))
    prefix = parameters.get("prefix", b"")
    if parameters.get("all", b"false") not in {b"true", b"false"} or (
        bool(prefix) == (parameters.get("all") == b"true")
    ):
        detail = "give the prefix of the keys to delete; use all=true to delete all keys"
        raise bad_request(detail)
    conditions = request_headers(req.env).conditions
    send(delete_prefix(store, prefix, conditions, limits.request_timeout), resp)
    resp.set_header("X-Applied-Index", str(store.state.applied_index))
    _set_raft_headers(store, resp)


def _set_raft_headers(store: ApiStore, resp: falcon.Response) -> None:
    resp.set_header("X-Raft-Leader", store.state.leader_id or "")
    resp.set_header("X-Raft-Term", str(store.state.term))


class ExportStream:
    """Streams keys and values as NDJSON."""

    def __init__(self, entries: EntryStream) -> None:
        self._entries = entries

    def __iter__(self) -> Iterator[bytes]:
        """Yield batches of lines, or parts of a long line, letting other requests run between."""
        for entries in self._entries:
            *others, last = entries  # only the last entry of a batch can be large
            if len(last[1]) <= CHUNK_CHARACTERS:
                yield write_lines(entries)
                continue
            if others:  # an empty chunk would end the response
                yield write_lines(others)
            for part in write_line(last):
                yield part
                yield_to_loop()

    def close(self) -> None:
        """Release the snapshot."""
        self._entries.close()


def _media_type(element: str) -> str:
    """Return the media type in an Accept element or a Content-Type, without parameters."""
    return element.partition(";")[0].strip().lower()


def request_consistency(req: falcon.Request) -> Consistency:
    """Parse the X-Consistency header; raises Problem."""
    header = req.get_header("X-Consistency")
    return parse_consistency(None if header is None else header.encode("latin-1"))
