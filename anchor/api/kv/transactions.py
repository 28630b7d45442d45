"""``POST /txn``, ``POST /compact`` and ``DELETE /kv?prefix=``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.auth.authorized_store import JudgedStore
from anchor.api.http.body import parse, parse_object
from anchor.api.http.key_json import named, text_of
from anchor.api.http.responses import (
    Answer,
    Problem,
    StreamedAnswer,
    bad_request,
    json_answer,
    send,
)
from anchor.api.http.revision_header import check_history, revision_line
from anchor.api.http.wsgi import asked_of, body_of, json_body_of
from anchor.api.kv.preconditions import REPLAYED_LINE, refusal_on, write_conditions_of
from anchor.api.kv.transaction_gets import LargeGet, result_of_get, stream_of
from anchor.api.kv.transaction_parser import Reading
from anchor.api.kv.ttl import why_not
from anchor.fsm import (
    MOST_KEYS,
    ByKey,
    Compact,
    DeleteRange,
    Impossible,
    InSession,
    Range,
    Result,
    Status,
    Transaction,
    decode_counts,
    encode_command,
    fingerprint_of,
    keys_of,
    prefix_end,
)
from anchor.fsm import (
    Store as StoreValue,
)
from anchor.node.reads.context import ReadContext
from anchor.replica.errors import Compacted, FutureRevision, NodeError

if TYPE_CHECKING:
    import falcon

    from anchor.api.http.request_headers import ConditionFields, WriteConditions
    from anchor.api.limits import Limits
    from anchor.api.store import Store
    from anchor.fsm import Operation

MAX_BYTES = 3 << 20
"""The maximum size of an encoded transaction in the log."""

_BODY_BYTES = 8 << 20  # the same limit for JSON, where a byte may take several characters
_FORGOTTEN = "this transaction was already applied, and the values that it read are compacted"
_UNTOLD = "this transaction was applied, but the values that it read are no longer available"
_TOO_LARGE = Problem(413, "body_too_large", f"a transaction may have at most {MAX_BYTES} bytes")


class Transactions:
    """``/txn``."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._limits = limits

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Apply a transaction; raises Problem or NodeError."""
        refuse_query(req)
        body = body_of(req, _TOO_LARGE, _BODY_BYTES)
        transaction = Reading(self._limits).transaction_of(parse(body))
        check_history(self._store, self._limits.request_timeout)
        conditions = asked_of(req.env).conditions
        result = transact(self._store, transaction, conditions, self._limits.request_timeout)
        with ReadContext(after_write=any(decode_counts(result.counts))) as context:
            results = results_of(self._store, transaction, result, context)
            content: dict[str, object] = {"succeeded": result.existed, "revision": result.revision}
            if any(isinstance(each, LargeGet) for each in results):
                chunks = stream_of(content, results, context)
                send(StreamedAnswer(_answer(content, result).headers, chunks), resp)
            else:
                context.close()
                send(_answer({**content, "results": results}, result), resp)


class Deletions:
    """``DELETE /kv?prefix=``: deletes keys by prefix, up to the limit of one command."""

    def __init__(self, store: Store, timeout_seconds: float) -> None:
        self._store = store
        self._timeout = timeout_seconds

    def __call__(self, prefix: bytes, conditions: ConditionFields | None) -> Answer:
        """Delete one batch and report the next remaining key; raises Problem or NodeError."""
        check_history(self._store, self._timeout)
        doomed = DeleteRange(prefix, prefix_end(prefix), MOST_KEYS)
        transaction = Transaction((), (doomed,))
        result = transact(self._store, transaction, conditions, self._timeout)
        (deleted,) = decode_counts(result.counts)
        try:
            found = self._store.get_first(prefix) if deleted else None
        except NodeError:  # e.g. permission was revoked; the client's next request reports it
            found = prefix
        following = None if found is None else text_of(found)
        content: dict[str, object] = {
            "deleted": deleted,
            "revision": result.revision,
            "next": following and following[0],
            "next_encoding": following and following[1],
        }
        return _answer(content, result)


class Compactions:
    """``/compact``: discards the history before a revision."""

    def __init__(self, store: Store, limits: Limits) -> None:
        self._store = store
        self._limits = limits

    def on_post(self, req: falcon.Request, resp: falcon.Response) -> None:
        """Compact on all members; raises Problem or NodeError."""
        refuse_query(req)
        asked = parse_object(json_body_of(req, self._limits.max_json_bytes), {"revision": float})
        revision = asked.get("revision")
        if not isinstance(revision, int) or revision < 1:
            raise bad_request('the field "revision" is not a positive integer')
        store, timeout = self._store, self._limits.request_timeout
        check_history(store, timeout)
        if revision > store.revision:
            # This node may be behind. An empty compaction makes it catch up.
            store.write(encode_command(Compact()), None, timeout)
        if revision > store.revision:
            raise FutureRevision(f"the newest revision is {store.revision}")
        store.write(encode_command(Compact(revision)), None, timeout)
        send(json_answer({"oldest_revision": store.compacted}), resp)


def refuse_query(req: falcon.Request) -> None:
    """Raise Problem if there is a query string, because ignoring it would mislead the client."""
    if req.env["QUERY_STRING"]:
        raise bad_request("this path takes no parameters; nothing was done")


def transact(
    store: Store,
    transaction: Transaction,
    fields: ConditionFields | WriteConditions | None,
    timeout_seconds: float,
) -> Result:
    """Apply a transaction, at most once if the headers request it; raises Problem or NodeError."""
    conditions = None if fields is None else write_conditions_of(fields)
    if conditions is not None:
        if conditions.condition is not None:
            raise bad_request("If-Match and If-None-Match are for one key; a transaction uses if")
        fingerprint = fingerprint_of(encode_command(transaction))
        once: InSession | ByKey | None = None
        if conditions.session is not None:
            once = InSession(conditions.session, conditions.sequence, conditions.kept, fingerprint)
        elif conditions.key_digest is not None:
            once = ByKey(conditions.key_digest, fingerprint)
        transaction = transaction._replace(once=once)
    command = encode_command(transaction)
    if len(command) > MAX_BYTES:
        raise _TOO_LARGE
    result = store.transact(command, keys_of(transaction), timeout_seconds)
    if not isinstance(result, Result):
        raise TypeError(f"unexpected result of a transaction: {result}")
    if result.status is Status.IMPOSSIBLE:
        raise _impossible(transaction, result, store)
    if conditions is not None and result.status is not Status.DONE:
        raise refusal_on(conditions, result, store)
    return result


def _impossible(transaction: Transaction, result: Result, store: Store) -> Exception:
    why = Impossible(result.version)
    if why in {Impossible.NO_SESSION, Impossible.SESSION_FULL}:
        # The result does not identify the session. Usually there is only one.
        operations = *transaction.success, *transaction.failure
        stores = [each for each in operations if isinstance(each, StoreValue)]
        ends = [each.ends for each in stores if each.ends and each.ends.session]
        return why_not(why, ends[0], store)
    if why is Impossible.COMPACTED:
        return Compacted(store.compacted)
    if why is Impossible.FUTURE_REVISION:
        return FutureRevision(f"the newest revision is {store.revision}")
    if why is Impossible.NO_VALUE:
        return bad_request("cannot keep the value of a missing key; nothing was done")
    detail = f"it would delete more than {MOST_KEYS} keys, or 16 MiB; nothing was done"
    return Problem(400, "transaction_too_large", detail)


def results_of(
    store: Store, transaction: Transaction, result: Result, context: ReadContext | None = None
) -> list[dict[str, object]]:
    """Return the result of each operation, reading the gets as of the transaction.

    With a context, the result of a get that would make the response large is a ``LargeGet``.
    """
    done = transaction.success if result.existed else transaction.failure
    counts = decode_counts(result.counts)
    # A transaction that changed nothing created no revision.
    before = result.revision - any(counts)
    results = []
    for place, (operation, count) in enumerate(zip(done, counts, strict=True)):
        if isinstance(operation, Range):
            # A get sees the earlier operations of the transaction, but not the later ones.
            comes_first = not _writes(done[:place], operation.key)
            as_of = before if comes_first else result.revision
            is_readable = store.remembers(as_of) or (context and context.snapshot)
            if as_of < store.compacted and (result.replayed or not is_readable):
                # to clients, this code means "applied"
                raise Problem(409, "sequence_forgotten", _FORGOTTEN)
            try:
                results.append(result_of_get(store, operation.key, as_of, context))
            except NodeError:  # e.g. permission was revoked
                if not any(counts):
                    raise
                raise Problem(409, "sequence_forgotten", _UNTOLD) from None
        else:
            results.append(_done(store, operation, count))
    return results


def _done(store: Store, operation: Operation, count: int) -> dict[str, object]:
    if isinstance(operation, StoreValue):
        done = named("put", "key_encoding", operation.key)
        if isinstance(store, JudgedStore) and not store.judge.may_read(operation.key):
            return {**done}  # the version would reveal whether the key existed
        return {**done, "version": count}
    assert isinstance(operation, DeleteRange)  # noqa: S101 - the parser creates no other kind
    return {**named("delete", "key_encoding", operation.key), "deleted": count}


def _writes(operations: tuple[Operation, ...], key: bytes) -> bool:
    """Return whether any of these operations writes the key."""
    return any(
        each.key == key
        if isinstance(each, StoreValue) or (isinstance(each, DeleteRange) and not each.range_end)
        else isinstance(each, DeleteRange) and key.startswith(each.key)
        for each in operations
    )


def _answer(content: dict[str, object], result: Result) -> Answer:
    answer = json_answer(content)
    lines = revision_line(result.revision) + (REPLAYED_LINE if result.replayed else b"")
    return answer._replace(headers=answer.headers + lines)
