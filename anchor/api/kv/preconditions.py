"""Conditional and idempotent writes: parses their headers and maps their results to errors.

A key's ETag is the mod_index of its last write. A tag that no key could have is not an error; it
matches nothing. ``W/"5"`` is treated as ``"5"``: compressing proxies weaken tags, and a mod_index
never identifies two values.

Section numbers refer to RFC 9110, which defines entity tags in §8.8.3, §13.1.1 and §13.1.2.
"""

from __future__ import annotations

import re
from binascii import hexlify
from typing import TYPE_CHECKING, NamedTuple

from anchor.api.http.request_headers import WriteConditions
from anchor.api.http.responses import Problem, bad_idempotency_key
from anchor.api.http.target import parse_session_id
from anchor.api.sessions import missing_session_error
from anchor.conventions.effects import Effect
from anchor.fsm import (
    MAX_CACHED_RESULTS,
    Condition,
    Result,
    Status,
    encode_condition,
    encode_idempotency_key,
    encode_session_sequence,
    fingerprint_of,
    idempotency_digest,
    session_id,
)

if TYPE_CHECKING:
    from anchor.api.http.request_headers import ConditionHeaders
    from anchor.node.store import Store

MAX_SEQUENCE = 2**63 - 1
_MAX_DIGITS = len(str(MAX_SEQUENCE))
# Commas are excluded because they join repeated headers. A quoted string (RFC 9651 §3.3.3) may
# contain commas and spaces. The key is used exactly as it was sent.
_IDEMPOTENCY_KEY = re.compile(rb'[!-+\--~]+|"(?:[ !#-\[\]-~]|\\["\\])*"')
_MAX_KEY_BYTES = 255

REPLAYED_HEADER = b"X-Replayed: true\r\n"

_KEY_REUSED = "the Idempotency-Key was used for another request"
_ERRORS_BY_STATUS = {
    Status.SEQUENCE_GAP: (
        409, "sequence_gap", "an earlier write of the session is missing",
    ),
    Status.SEQUENCE_TOO_OLD: (
        409, "sequence_forgotten", "the result of this write was evicted",
    ),
    Status.REUSED: (
        422, "sequence_reused", "the X-Sequence was used for another request",
    ),
    Status.TOO_MANY_KEYS: (
        503, "overloaded", "too many idempotency keys are stored already",
    ),
}  # fmt: skip


def with_conditions(conditions: WriteConditions, command: bytes, expiry: bytes = b"") -> bytes:
    """Append the conditions and the encoded expiry to an encoded put or delete."""
    condition, session, sequence, results_kept, key_digest = conditions
    if condition is not None:
        command += encode_condition(condition)
    if session is not None:
        fingerprint = fingerprint_of(command + expiry)
        return (
            command + encode_session_sequence(session, sequence, results_kept, fingerprint) + expiry
        )
    if key_digest is not None:
        return (
            command + encode_idempotency_key(key_digest, fingerprint_of(command + expiry)) + expiry
        )
    return command + expiry


def result_to_problem(conditions: WriteConditions, result: Result, store: Store) -> Problem:
    """Return the error for a result whose status is not DONE."""
    status, session = result.status, conditions.session
    if status is Status.CONDITION_FAILED:
        replayed_header = REPLAYED_HEADER if result.replayed else b""
        problem = condition_failed(result.mod_index, replayed_header)
        problem.revision = result.revision  # the key may have changed since
        return problem
    if status is Status.NO_SESSION and session is not None:
        return missing_session_error(parse_session_id(hexlify(session)), store)
    if status is Status.REUSED and session is None:
        return Problem(422, "idempotency_key_reused", _KEY_REUSED)
    http_status, code, detail = _ERRORS_BY_STATUS[status]
    effect = Effect.APPLIED if status is Status.SEQUENCE_TOO_OLD else Effect.NONE
    return Problem(http_status, code, detail, retryable=http_status == 503, effect=effect)


def parse_write_conditions(headers: ConditionHeaders | WriteConditions) -> WriteConditions:
    """Parse a write's condition headers, unless they are already parsed; raises Problem."""
    if isinstance(headers, WriteConditions):
        return headers
    if_match, if_none_match, session, sequence, acked, idempotency_key = headers
    condition = None
    if if_match is not None or if_none_match is not None:
        condition = parse_write_condition(if_match, if_none_match)
    if session is None:
        if sequence is not None or acked is not None:
            raise _bad_sequence("X-Sequence and X-Acked require X-Session")
        digest = None if idempotency_key is None else _key_digest(idempotency_key)
        return WriteConditions(condition, None, 0, 0, digest)
    if idempotency_key is not None:
        raise Problem(400, "session_and_key", "X-Session and Idempotency-Key cannot be combined")
    if sequence is None:
        raise _bad_sequence("a write in a session needs X-Sequence")
    number = _parse_number(sequence)
    if not 1 <= number <= MAX_SEQUENCE:
        raise _bad_sequence(f"X-Sequence is not a whole number from 1 to {MAX_SEQUENCE}")
    full_id = session_id(*parse_session_id(session))
    acknowledged = 0 if acked is None else _parse_number(acked)
    if not 0 <= acknowledged < number:
        raise Problem(400, "bad_acked", "X-Acked is not a whole number from 0 to X-Sequence less 1")
    results_kept = min(number - acknowledged, MAX_CACHED_RESULTS)
    return WriteConditions(condition, full_id, number, results_kept, None)


def _parse_number(value: bytes) -> int:
    """Parse a decimal number; return -1 if it is malformed, too long or has leading zeros."""
    if not value.isdigit() or len(value) > _MAX_DIGITS or (value[:1] == b"0" and value != b"0"):
        return -1
    return int(value)


def _key_digest(idempotency_key: bytes) -> bytes:
    if len(idempotency_key) > _MAX_KEY_BYTES or not _IDEMPOTENCY_KEY.fullmatch(idempotency_key):
        raise bad_idempotency_key()
    return idempotency_digest(idempotency_key)


def _bad_sequence(detail: str) -> Problem:
    return Problem(400, "bad_sequence", detail)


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
