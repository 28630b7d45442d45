"""``POST /syntax``: checks a value for an editor. It neither reads nor writes a key."""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING

from anchor.api.http.body import parse_object
from anchor.api.http.responses import Problem, bad_request, json_response, send
from anchor.api.http.wsgi import read_json_body
from anchor.event_loop.yielding import FairLock
from anchor.formats.syntax.checker import review_edit
from anchor.node.sync import in_thread

if TYPE_CHECKING:
    import falcon

    from anchor.api.limits import Limits

MAX_CHECKED_BYTES = 256 << 10  # The JSON parser holds the GIL for a whole value.
MAX_REQUESTS = 8
_FIELDS = {"key": str, "previous": str, "value": str}


class SyntaxHandler:
    """Checks one value at a time, in a thread, because the parsers cannot yield."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._turn = FairLock()

    def check(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Return the value's error and the warning to confirm; raises Problem."""
        fields = parse_object(read_json_body(req, self._limits.max_json_bytes), _FIELDS)
        if not fields.keys() >= {"key", "value"}:
            raise bad_request('the fields "key" and "value" are required')
        previous, value = (
            str(fields.get(name, "")).encode(errors="replace") for name in ("previous", "value")
        )
        if max(len(previous), len(value)) > MAX_CHECKED_BYTES:
            reason = f"a node checks at most {MAX_CHECKED_BYTES >> 10} KiB; edit checks any value"
            raise Problem(413, "value_too_large", reason)
        if self._turn.tasks >= MAX_REQUESTS:
            reason = "too many syntax checks are waiting; try again"
            raise Problem(503, "overloaded", reason, retryable=True)
        with self._turn:
            review = in_thread(partial(review_edit, str(fields["key"]), previous, value))
        send(json_response(asdict(review)), resp)
