"""Parses and matches entity tags (RFC 9110 §8.8.3, §13.1.1, §13.1.2).

A key's ETag is the mod_index of its last write. A tag that no key could have is not an error; it
matches nothing. ``W/"5"`` is treated as ``"5"``: compressing proxies weaken tags, and a mod_index
never identifies two values.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.request_headers import WriteConditions
from anchor.api.http.responses import Problem
from anchor.fsm import Condition

if TYPE_CHECKING:
    from anchor.api.http.request_headers import ConditionHeaders

MAX_TAGS = 64

# §8.8.3: W/ is case-sensitive. §5.6.1.2: empty list elements are ignored.
_TAG = rb'(?:W/)?"([!#-~\x80-\xff]*+)"'
_LIST = re.compile(rb"[\t ,]*+(?>(?:" + _TAG + rb"[\t ]*+(?:,[\t ,]*+|\Z))+)")
_TAGS = re.compile(_TAG)
_MOD_INDEX = re.compile(rb"[1-9][0-9]{0,18}")
_ONE_MOD_INDEX = re.compile(rb'(?:W/)?"([1-9][0-9]{0,18})"')  # what nearly all clients send

# A condition that is false for every key.
_NEVER = Condition(absent=True, present=True)


class ETags(NamedTuple):
    """The tags of a header, without quotes. ``any`` is True for ``*``."""

    tags: tuple[bytes, ...] = ()
    any: bool = False

    def match(self, tag: bytes) -> bool:
        """Return whether the header matches this tag."""
        return self.any or tag in self.tags


class ReadConditions(NamedTuple):
    """The conditions of a read."""

    if_match: ETags | None
    if_none_match: ETags | None

    def should_send(self, mod_index: int) -> bool:
        """Return True to send the value (200) or False for 304; raises Problem for 412."""
        tag = b"%d" % mod_index
        expected, cached = self
        if expected is not None and not expected.match(tag):  # §13.2.2: in this order
            raise condition_failed(mod_index)
        return cached is None or not cached.match(tag)


def parse_etags(value: bytes, name: str) -> ETags:
    """Parse the value of the If-Match or If-None-Match header ``name``; raises Problem."""
    if value == b"*":
        return ETags(any=True)
    if not _LIST.fullmatch(value):
        raise _bad_etag(f'{name} is neither * nor a list of tags like "5"')
    tags = _TAGS.findall(value)
    if len(tags) > MAX_TAGS:
        raise _bad_etag(f"{name} has {len(tags)} tags; at most {MAX_TAGS} are allowed")
    return ETags(tuple(tags))


def parse_read_conditions(headers: ConditionHeaders | WriteConditions) -> ReadConditions | None:
    """Parse the ETag headers of a read, ignoring the other conditions; raises Problem."""
    if isinstance(headers, WriteConditions):
        return None  # headers that arrive already parsed never include ETags
    if_match, if_none_match, *_ = headers
    if if_match is None and if_none_match is None:
        return None
    return ReadConditions(
        None if if_match is None else parse_etags(if_match, "If-Match"),
        None if if_none_match is None else parse_etags(if_none_match, "If-None-Match"),
    )


def parse_write_condition(if_match: bytes | None, if_none_match: bytes | None) -> Condition | None:
    """Return the condition that these headers put on a write; raises Problem."""
    if if_match is None:
        if if_none_match is None:
            return None
        if if_none_match != b"*":
            raise _bad_etag(
                "If-None-Match on a write must be * (write only if the key does not exist)"
            )
        return Condition(absent=True)
    if if_none_match is not None:
        raise Problem(
            400, "conflicting_conditions", "If-Match and If-None-Match cannot be combined"
        )
    single_tag = _ONE_MOD_INDEX.fullmatch(if_match)
    if single_tag is not None:
        return Condition((int(single_tag[1]),))
    tags = parse_etags(if_match, "If-Match")
    if tags.any:
        return Condition(present=True)
    mod_indexes = tuple(int(tag) for tag in tags.tags if _MOD_INDEX.fullmatch(tag))
    return Condition(mod_indexes) if mod_indexes else _NEVER


def condition_failed(mod_index: int, headers: bytes = b"") -> Problem:
    """Return the 412 error for a key with this mod_index, which is 0 if the key is missing."""
    if mod_index:
        headers = b'ETag: "%d"\r\n%s' % (mod_index, headers)
    state = f"has the ETag {mod_index}" if mod_index else "does not exist"
    return Problem(
        412, "precondition_failed", f"the key {state}, which was not expected", headers=headers
    )


def _bad_etag(detail: str) -> Problem:
    return Problem(400, "bad_etag", detail)
