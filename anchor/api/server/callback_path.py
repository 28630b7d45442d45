"""Plain reads and writes of single keys, without a greenlet for each.

A connection on which nothing is asked has its greenlet asleep. What comes is looked at on the hub.
If it is the usual (a read, or a value for a key), and others ask too, the node does it among them
(:mod:`anchor.node.requests.callbacks`), and the greenlet sleeps on. Whatever else is said wakes it. So
does whoever may not do what he asks, or may not be known: that is for the judge to say.

A write may have conditions, as those of ``anchor.client`` have their place in a session. But not
where callers are judged: whose session it is may have to be asked.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, TypeAlias

from gevent import get_hub

from anchor.api.http.fast_parser import IncompleteError, parse_head
from anchor.api.http.key_path import KEY_PREFIX, parse_key
from anchor.api.http.responses import Problem
from anchor.api.kv.preconditions import parse_write_conditions, with_conditions
from anchor.api.kv.single_key import consistency_of
from anchor.fsm import decode_value, encode_put
from anchor.node.requests.callbacks import Asked
from anchor.replica.errors import PermissionsChanged
from anchor.security.access_policy import current_caller

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.http.request_headers import WriteConditions
    from anchor.api.http.responses import Response
    from anchor.api.kv.single_key import KeyValues, Wanted
    from anchor.api.net.connections import Connection
    from anchor.fsm import Result
    from anchor.node.consistency import Consistency
    from anchor.replica.errors import NodeError
    from anchor.security.access_policy import Caller


_LARGE_BYTES = 8 << 10
_LARGE_KEYS = 1024  # that are remembered
_CONSISTENCY = b"X-Consistency"  # lease reads need not wait for anybody
_WRITES = frozenset((b"PUT", b"POST"))

_Said: TypeAlias = "tuple[bytes, bytes, bytes, Wanted, WriteConditions | None, bytes | None]"
"""Method, key, value, how a read is wanted, on what a write depends, and the token."""


class Server(Protocol):
    """Who serves them: :class:`anchor.node.requests.callbacks.AmongOthers` says more."""

    @property
    def serves_one(self) -> bool:
        """Whether who was answered last was alone."""

    def read(self, asked: Asked, timeout_seconds: float, consistency: Consistency) -> bool:
        """Have a key read; False: it is not taken."""

    def write(self, asked: Asked, command: bytes, timeout_seconds: float) -> bool:
        """Have a command applied that writes the key; False as well."""


class SingleKeys:
    """Takes such requests. ``answer`` sends an answer.

    ``only_raw``: a greenlet answers who wants JSON.
    """

    def __init__(
        self,
        key_values: KeyValues,
        server: Server,
        answer: Callable[[Connection, Response], None],
        *,
        only_raw: bool = False,
    ) -> None:
        self.key_values = key_values
        self.answer = answer
        self._server = server
        self._limits = limits = key_values.limits
        self._judge = key_values.judge
        self._only_raw = only_raw
        self._most_bytes = min(limits.max_value_bytes, _LARGE_BYTES)
        self._large: set[bytes] = set()  # keys: a greenlet reads them, or they would be read twice

    def take(self, connection: Connection, heard: bytes) -> bool:
        """Take a request, if that is all that was heard; False: it is the greenlet's."""
        if self._server.serves_one and _CONSISTENCY not in heard:
            return False  # nothing else is worth the look: a greenlet has its answer sooner
        said = self._understand(heard)
        if said is None:
            return False
        method, key, value, wanted, conditions, token = said
        writes = method in _WRITES
        if not (writes or (method == b"GET" and key not in self._large)):
            return False
        if self._judge is None:
            request = _Request(self, connection, key, heard, wanted)
        elif caller := self._judge.authorize_key_locally(
            token, connection.user, key, writes=writes
        ):
            request = _JudgedRequest(self, connection, key, heard, wanted)
            request.judged_by(self._judge, caller)
        else:
            return False
        timeout = self._limits.request_timeout
        if not writes:
            return self._server.read(request, timeout, wanted[-1])
        self._large.discard(key)
        command, request.conditions = encode_put(key, value), conditions
        if conditions is not None:
            command = with_conditions(conditions, command)
        return self._server.write(request, command, timeout)

    def _understand(self, heard: bytes) -> _Said | None:
        """Say what is asked; None: it is more than the usual."""
        try:
            plain = parse_head(heard, self._most_bytes)
            if plain is None or not plain[1].startswith(KEY_PREFIX):
                return None
            method, target, (fresh, as_json, fields), body_bytes, head_bytes, close, token = plain
            is_unusual = close or (as_json and self._only_raw)
            if is_unusual or len(heard) != head_bytes + body_bytes:
                return None
            conditions = None
            if fields is not None:
                if not (method in _WRITES and self._judge is None and self.key_values.is_spoken):
                    return None
                conditions = parse_write_conditions(fields)
            key = parse_key(target, self._limits.max_key_bytes)
            consistency = consistency_of(fresh)
        except (IncompleteError, Problem):
            return None
        return method, key, heard[head_bytes:], (None, as_json, consistency), conditions, token

    def note_large(self, key: bytes) -> None:
        """Leave the next reads of this key to a greenlet."""
        if len(self._large) >= _LARGE_KEYS:
            self._large.clear()
        self._large.add(key)


class _Request(Asked):
    """One of them, while it waits."""

    __slots__ = ("_connection", "_heard", "_single_keys", "_wanted", "conditions")

    conditions: WriteConditions | None  # of a write

    def __init__(
        self,
        single_keys: SingleKeys,
        connection: Connection,
        key: bytes,
        heard: bytes,
        wanted: Wanted,
    ) -> None:
        Asked.__init__(self, key)
        self._single_keys = single_keys
        self._connection = connection
        self._heard = heard
        self._wanted = wanted

    def found(self, record: bytes | None, revision: int) -> None:
        single_keys = self._single_keys
        if record is not None and len(record) > _LARGE_BYTES:
            single_keys.note_large(self.key)
            self.ask_alone()
            return
        found = None if record is None else decode_value(record)
        try:
            answer = single_keys.key_values.answer_with(self.key, found, self._wanted, revision)
        except Exception as error:  # noqa: BLE001 - whatever it is, it becomes an answer
            answer = single_keys.key_values.refuse_read(error, self._wanted[-1])
        single_keys.answer(self._connection, answer)

    def ask_alone(self) -> None:
        # Not at once: the greenlet may have more applied, and others are yet to be told.
        get_hub().loop.run_callback(self._connection.resume, self._heard)

    def done(self, result: Result) -> None:
        single_keys = self._single_keys
        try:
            answer = single_keys.key_values.answer_put(result, self.conditions)
        except Exception as error:  # noqa: BLE001 - as above
            answer = single_keys.key_values.refuse(error)
        single_keys.answer(self._connection, answer)

    def failed(self, error: NodeError) -> None:
        key_values, answer = self._single_keys.key_values, self._single_keys.answer
        if isinstance(error, PermissionsChanged):  # nothing was done: it is judged anew
            self.ask_alone()
        elif self.writes:
            answer(self._connection, key_values.refuse(error))
        else:
            answer(self._connection, key_values.refuse_read(error, self._wanted[-1]))

    def broke(self) -> None:
        get_hub().loop.run_callback(self._connection.resume, b"")  # it ends


class _JudgedRequest(_Request):
    """One whose caller is known. It is answered as on his greenlet: who is known is told more."""

    __slots__ = ("_access_version", "_caller", "_judge")

    def judged_by(self, judge: Authorizer, caller: Caller) -> None:
        """Note who asks, and as of which rights he may."""
        self._judge, self._caller, self._access_version = judge, caller, caller.version

    def found(self, record: bytes | None, revision: int) -> None:
        if self._access_version != self._judge.records.access_version:
            self.ask_alone()  # he may not know any more
        else:
            self._as_caller(super().found, record, revision)

    def done(self, result: Result) -> None:
        self._as_caller(super().done, result)

    def failed(self, error: NodeError) -> None:
        self._as_caller(super().failed, error)

    def _as_caller(self, tell: Callable[..., None], *what: object) -> None:
        was = current_caller.set(self._caller)
        try:
            tell(*what)
        finally:
            current_caller.reset(was)
