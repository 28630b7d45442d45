"""Conditional and idempotent writes: parses their headers and maps their results to errors."""

from __future__ import annotations

import re
from binascii import hexlify
from typing import TYPE_CHECKING

from anchor.api.http.etags import condition_failed, condition_of
from anchor.api.http.request_headers import WriteConditions, named
from anchor.api.http.responses import Problem, bad_idempotency_key
from anchor.api.sessions import no_session, parse_id
from anchor.fsm import (
    ANSWERS_KEPT,
    Result,
    Status,
    digest_of_key,
    encode_by_key,
    encode_condition,
    encode_in_session,
    fingerprint_of,
    session_id,
)

if TYPE_CHECKING:
    from anchor.api.http.request_headers import ConditionFields
    from anchor.api.store import Store

SEQUENCE_MAX = 2**63 - 1
_DIGITS_MAX = len(str(SEQUENCE_MAX))
# Commas are excluded because they join repeated headers. A quoted string (RFC 9651 §3.3.3) may
# contain commas and spaces. The key is used exactly as it was sent.
_IDEMPOTENCY_KEY = re.compile(rb'[!-+\--~]+|"(?:[ !#-\[\]-~]|\\["\\])*"')
_KEY_BYTES_MAX = 255

REPLAYED_LINE = b"X-Replayed: true\r\n"

_KEY_REUSED = "the Idempotency-Key was used for another request; nothing was done"
_REFUSALS = {
    Status.SEQUENCE_GAP: (
        409, "sequence_gap", "an earlier write of the session is missing; nothing was done",
    ),
    Status.SEQUENCE_FORGOTTEN: (
        409, "sequence_forgotten", "this write was already applied, and its result was evicted",
    ),
    Status.REUSED: (
        422, "sequence_reused", "the X-Sequence was used for another request; nothing was done",
    ),
    Status.TOO_MANY_KEYS: (
        503, "overloaded", "too many idempotency keys are stored already; nothing was done",
    ),
}  # fmt: skip


def command_on(conditions: WriteConditions, command: bytes, ends: bytes = b"") -> bytes:
    """Append the conditions and the encoded expiry to an encoded put or delete."""
    condition, session, sequence, kept, key_digest = conditions
    if condition is not None:
        command += encode_condition(condition)
    if session is not None:
        fingerprint = fingerprint_of(command + ends)
        return command + encode_in_session(session, sequence, kept, fingerprint) + ends
    if key_digest is not None:
        return command + encode_by_key(key_digest, fingerprint_of(command + ends)) + ends
    return command + ends


def refusal_on(conditions: WriteConditions, result: Result, store: Store) -> Problem:
    """Return the error for a result whose status is not DONE."""
    status, session = result.status, conditions.session
    if status is Status.CONDITION_FAILED:
        again = REPLAYED_LINE if result.replayed else b""
        problem = condition_failed(result.mod_index, again)
        problem.revision = result.revision  # the key may have changed since
        return problem
    if status is Status.NO_SESSION and session is not None:
        return no_session(parse_id(hexlify(session)), store)
    if status is Status.REUSED and session is None:
        return Problem(422, "idempotency_key_reused", _KEY_REUSED)
    code_status, code, detail = _REFUSALS[status]
    return Problem(code_status, code, detail, retryable=code_status == 503)


def write_conditions_of(fields: ConditionFields | WriteConditions) -> WriteConditions:
    """Parse a write's condition headers, unless they are already parsed; raises Problem."""
    if isinstance(fields, WriteConditions):
        return fields
    if_match, if_none_match, session, sequence, acked, idempotency_key = fields
    condition = None
    if if_match is not None or if_none_match is not None:
        condition = condition_of(if_match, if_none_match)
    if session is None:
        if sequence is not None or acked is not None:
            raise _bad_sequence("X-Sequence and X-Acked require X-Session")
        digest = None if idempotency_key is None else _digest_of(idempotency_key)
        by_key: WriteConditions = named(WriteConditions, (condition, None, 0, 0, digest))
        return by_key
    if idempotency_key is not None:
        raise Problem(400, "session_and_key", "X-Session and Idempotency-Key cannot be combined")
    if sequence is None:
        raise _bad_sequence("a write in a session needs X-Sequence")
    number = _whole_number(sequence)
    if not 1 <= number <= SEQUENCE_MAX:
        raise _bad_sequence(f"X-Sequence is not a whole number from 1 to {SEQUENCE_MAX}")
    called = session_id(*parse_id(session))
    acknowledged = 0 if acked is None else _whole_number(acked)
    if not 0 <= acknowledged < number:
        raise Problem(400, "bad_acked", "X-Acked is not a whole number from 0 to X-Sequence less 1")
    kept = min(number - acknowledged, ANSWERS_KEPT)
    return WriteConditions(condition, called, number, kept, None)


def _whole_number(value: bytes) -> int:
    """Parse a decimal number; return -1 if it is malformed, too long or has leading zeros."""
    if not value.isdigit() or len(value) > _DIGITS_MAX or (value[:1] == b"0" and value != b"0"):
        return -1
    return int(value)


def _digest_of(idempotency_key: bytes) -> bytes:
    if len(idempotency_key) > _KEY_BYTES_MAX or not _IDEMPOTENCY_KEY.fullmatch(idempotency_key):
        raise bad_idempotency_key()
    return digest_of_key(idempotency_key)


def _bad_sequence(detail: str) -> Problem:
    return Problem(400, "bad_sequence", detail)
