"""Conditional and idempotent writes: parses their headers and maps their results to errors."""

from __future__ import annotations

import re
from binascii import hexlify
from typing import TYPE_CHECKING

from anchor.api.http.etags import condition_failed, parse_write_condition
from anchor.api.http.request_headers import WriteConditions, make_named_tuple
from anchor.api.http.responses import Problem, bad_idempotency_key
from anchor.api.sessions import missing_session_error, parse_session_id
from anchor.fsm import (
    MAX_CACHED_RESULTS,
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

_KEY_REUSED = "the Idempotency-Key was used for another request; nothing was done"
_ERRORS_BY_STATUS = {
    Status.SEQUENCE_GAP: (
        409, "sequence_gap", "an earlier write of the session is missing; nothing was done",
    ),
    Status.SEQUENCE_TOO_OLD: (
        409, "sequence_forgotten", "this write was already applied, and its result was evicted",
    ),
    Status.REUSED: (
        422, "sequence_reused", "the X-Sequence was used for another request; nothing was done",
    ),
    Status.TOO_MANY_KEYS: (
        503, "overloaded", "too many idempotency keys are stored already; nothing was done",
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
    return Problem(http_status, code, detail, retryable=http_status == 503)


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
        by_key: WriteConditions = make_named_tuple(WriteConditions, (condition, None, 0, 0, digest))
        return by_key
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
