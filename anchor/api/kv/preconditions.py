"""The conditions of a write: only if the key is as expected, and once however often it is sent."""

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
# No comma: it is what two fields are joined by, and those are not one key. In quotes, as a string
# of RFC 9651 §3.3.3 is, it may have one, and blanks. What is remembered is what was sent.
_IDEMPOTENCY_KEY = re.compile(rb'[!-+\--~]+|"(?:[ !#-\[\]-~]|\\["\\])*"')
_KEY_BYTES_MAX = 255

REPLAYED_LINE = b"X-Replayed: true\r\n"

_KEY_REUSED = "the Idempotency-Key was another request's; nothing was done"
_REFUSALS = {
    Status.SEQUENCE_GAP: (
        409, "sequence_gap", "an earlier write of the session is missing; nothing was done",
    ),
    Status.SEQUENCE_FORGOTTEN: (
        409, "sequence_forgotten", "this write was done before, and its answer is forgotten",
    ),
    Status.REUSED: (
        422, "sequence_reused", "the X-Sequence was another request's; nothing was done",
    ),
    Status.TOO_MANY_KEYS: (
        503, "overloaded", "too many idempotency keys are remembered already; nothing was done",
    ),
}  # fmt: skip


def command_on(conditions: WriteConditions, command: bytes, ends: bytes = b"") -> bytes:
    """Have a serialized put or deletion done on these conditions, of a key that ends so."""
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
    """Say for a client what a result means that is not DONE."""
    status, session = result.status, conditions.session
    if status is Status.CONDITION_FAILED:
        again = REPLAYED_LINE if result.replayed else b""
        problem = condition_failed(result.mod_index, again)
        problem.revision = result.revision  # others may have changed the key since
        return problem
    if status is Status.NO_SESSION and session is not None:
        return no_session(parse_id(hexlify(session)), store)
    if status is Status.REUSED and session is None:
        return Problem(422, "idempotency_key_reused", _KEY_REUSED)
    code_status, code, detail = _REFUSALS[status]
    return Problem(code_status, code, detail, retryable=code_status == 503)


def write_conditions_of(fields: ConditionFields | WriteConditions) -> WriteConditions:
    """Read the fields of a write, unless somebody has; raises a Problem."""
    if isinstance(fields, WriteConditions):
        return fields
    if_match, if_none_match, session, sequence, acked, idempotency_key = fields
    condition = None
    if if_match is not None or if_none_match is not None:
        condition = condition_of(if_match, if_none_match)
    if session is None:
        if sequence is not None or acked is not None:
            raise _bad_sequence("X-Sequence and X-Acked say nothing without X-Session")
        digest = None if idempotency_key is None else _digest_of(idempotency_key)
        by_key: WriteConditions = named(WriteConditions, (condition, None, 0, 0, digest))
        return by_key
    if idempotency_key is not None:
        raise Problem(
            400, "session_and_key", "a write of a session needs no Idempotency-Key, nor takes one"
        )
    if sequence is None:
        raise _bad_sequence("a write of a session needs X-Sequence")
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
    """Read digits; -1 if there is anything else, or more of them than needed."""
    if not value.isdigit() or len(value) > _DIGITS_MAX or (value[:1] == b"0" and value != b"0"):
        return -1
    return int(value)


def _digest_of(idempotency_key: bytes) -> bytes:
    if len(idempotency_key) > _KEY_BYTES_MAX or not _IDEMPOTENCY_KEY.fullmatch(idempotency_key):
        raise bad_idempotency_key()
    return digest_of_key(idempotency_key)


def _bad_sequence(detail: str) -> Problem:
    return Problem(400, "bad_sequence", detail)
