"""``GET /kv``: lists keys in order, one page at a time."""

from __future__ import annotations

import json
import re
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from anchor.api.http.key_json import text_of
from anchor.api.http.key_path import BAD_ESCAPE
from anchor.api.http.query import revision_of
from anchor.api.http.responses import Answer, bad_request
from anchor.api.http.revision_header import check_history, revision_line
from anchor.api.kv.ttl import described, described_now
from anchor.fsm import KeyRange, ListedKey

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from anchor.api.limits import Limits
    from anchor.api.store import Store
    from anchor.fsm import CommonPrefix, Ending
    from anchor.node.consistency import Consistency

KEYS_MAX = 1000
_PARAMETERS = ("prefix", "after", "limit", "delimiter", "revision")
_LIMIT = re.compile(rb"[1-9][0-9]{0,3}")


class Listing:
    """Lists keys of a store."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._timeout = limits.request_timeout

    def __call__(self, query: bytes, consistency: Consistency) -> Answer:
        """Return one page; raises Problem or NodeError."""
        asked = parameters_of(query, _PARAMETERS)
        keys = KeyRange(*(asked.get(name, b"") for name in ("prefix", "after", "delimiter")))
        limit = limit_of(asked.get("limit", b"%d" % KEYS_MAX))
        revision = self.revision_in(asked)
        page = self._store.keys(keys, limit, consistency, self._timeout, revision)
        following, encoding = None, None
        if page.next_after is not None:
            following, encoding = text_of(page.next_after)
        ends_of = described if page.moment.as_of else partial(described_now, store=self._store)
        content = {
            "entries": [_entry_of(each, ends_of) for each in page.keys],
            "next": following,
            "next_encoding": encoding,
        }
        headers = b"Content-Type: application/json\r\nX-Applied-Index: %d\r\n%b" % (
            page.moment.applied_index,
            revision_line(page.moment.as_of or page.moment.revision),
        )
        return Answer(200, headers, json.dumps(content, ensure_ascii=False).encode() + b"\n")

    def revision_in(self, asked: dict[str, bytes]) -> int:
        """Return the requested revision, or 0 if there is none; raises Problem or NodeError."""
        if "revision" not in asked:
            return 0
        check_history(self._store, self._timeout)
        return revision_of(asked["revision"], "revision")


def _entry_of(
    listed: ListedKey | CommonPrefix, ends_of: Callable[[Ending], dict[str, object]]
) -> dict[str, object]:
    name, encoding = text_of(listed.name)
    if not isinstance(listed, ListedKey):
        return {"prefix": name, "key_encoding": encoding}
    entry: dict[str, object] = {
        "key": name,
        "key_encoding": encoding,
        "mod_index": listed.mod_index,
        "version": listed.version,
        "size_bytes": listed.size_bytes,
        "create_revision": listed.create_revision,
        "mod_revision": listed.mod_revision,
    }
    return entry if listed.ending is None else {**entry, **ends_of(listed.ending)}


def limit_of(text: bytes) -> int:
    """Parse the ``limit`` parameter; raises Problem."""
    if not _LIMIT.fullmatch(text) or int(text) > KEYS_MAX:
        raise bad_request(f"limit is not a whole number from 1 to {KEYS_MAX}")
    return int(text)


def parameters_of(query: bytes, known: Sequence[str]) -> dict[str, bytes]:
    """Parse a form-encoded query, in which a plus is a space; raises Problem."""
    parameters: dict[str, bytes] = {}
    for field in filter(None, query.split(b"&")):
        encoded_name, _, value = field.partition(b"=")
        name = encoded_name.decode("latin-1")
        if name not in known:
            detail = f"there is no parameter {name[:40]!r}; there are {', '.join(known)}"
            raise bad_request(f"{detail}; a ? in a key is written %3F")
        if name in parameters:
            raise bad_request(f"the parameter {name} appears twice")
        if BAD_ESCAPE.search(value):
            raise bad_request(f"a % in {name} is not followed by two hexadecimal digits")
        parameters[name] = unquote_to_bytes(value.replace(b"+", b" "))
    return parameters
