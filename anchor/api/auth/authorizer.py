"""Authenticates each request and authorizes each of its operations.

Before it denies a request, the node catches up with the leader, because a permission or token may
be newer than its local state.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.api.auth.audit import Audit
from anchor.api.net.connections import place
from anchor.api.net.permissive_warnings import Unready
from anchor.etcd.error_mapping import refusal_of
from anchor.etcd.errors import Code, EtcdError, failed
from anchor.node.consistency import Consistency
from anchor.replica.errors import Forbidden, NodeError, Unauthenticated
from anchor.security.access_policy import CALL_NEEDS, NOBODY, Gate, Need, current, meets
from anchor.security.permissions import Rights, has_key, is_single_key, span_of_prefix

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.api.net.grpc_socket import GrpcLine as Line
    from anchor.api.store import Store
    from anchor.fsm import Span
    from anchor.security.access_policy import Caller


# Bound once, because on the hot path the attribute lookup costs as much as the call.
_who_asks, _NAME = current.get, Need.NAME

NO_TOKEN = "send a valid token: Authorization: Bearer TOKEN"  # noqa: S105 - an error message
_NOT_LET_IN = "the certificate names the unknown user {0}; create it with anchor.pyz user grant {0}"


def admit_to_call(judge: Judge, token: bytes | None, line: Line, call: str) -> None:
    """Authorize an etcd call that arrived over gRPC; raises EtcdError."""
    place.set(line.host)
    need = CALL_NEEDS.get(call)
    try:
        judge.admit(token, line.user, need, f"etcd's call {call}")
    except NodeError as error:
        raise refusal_of_call(error, token) from None
    if need is Need.ADMINISTRATION:
        judge.audit.did(f"etcd's call {call}")


def refusal_of_call(error: NodeError, token: bytes | None) -> EtcdError:
    """Convert a denial to the error that etcd would return for this token."""
    if isinstance(error, Unauthenticated) and not token:
        # etcd clients retry after "invalid token", but not after this error.
        return failed(Code.INVALID_ARGUMENT, "user name is empty")
    return refusal_of(error)


class Judge:
    """Checks the current caller. A denial is first confirmed against the leader's state."""

    def __init__(self, store: Store, gate: Gate, timeout_seconds: float) -> None:
        self._store = store
        self.gate = gate
        self.records = gate.records
        self.who_asks = _who_asks
        self.audit = Audit(store.events)
        self._timeout = timeout_seconds
        self._tokenless = Unready("sends no token")
        # Called with the hash of an unknown token, which may be a new administrator token.
        self.meet: Callable[[bytes], None] = lambda _hashed: None

    def take_note(self, token: bytes | None, certified: str) -> None:
        """Set the current caller without any check. Known callers get more detailed errors."""
        current.set(self.gate.caller(token, certified))

    @staticmethod
    def forget() -> None:
        """Clear the current caller, for a request whose credentials have not been read yet."""
        current.set(NOBODY)

    def admit(
        self, token: bytes | None, certified: str, need: Need | None = _NAME, what: str = ""
    ) -> None:
        """Set the current caller, and raise NodeError unless it meets the requirement.

        A requirement of None means that no rule is defined, which denies everyone. ``action``
        describes the request in the audit log if it is denied.
        """
        caller = _who_asks()
        if (
            caller.token is not token  # cached request headers yield the same object
            or caller.version != self.records.access_version
            or caller.certified != certified
        ):  # usually the caller is the same as in this connection's previous request
            caller = self.gate.caller(token, certified)
            current.set(caller)
        if not caller.name and caller.rights is not None and need is not Need.NOTHING:
            self._tokenless.note(place.get())
        if need is _NAME and caller.rights is not None:
            return
        if need is None:
            raise Forbidden("no access rule is defined for this operation; nothing was done")
        if not meets(caller.rights, need, caller.name):
            self._settle(lambda rights: meets(rights, need, caller.name), need.value, what=what)

    def caller_who_may(
        self, token: bytes | None, certified: str, key: bytes, *, writes: bool
    ) -> Caller | None:
        """Return the caller if local state lets it read (or write) the key; otherwise None."""
        caller = self.gate.caller(token, certified)
        prefixes = caller.writes if writes else caller.reads
        return caller if caller.name and key.startswith(prefixes) else None

    def rights(self) -> Rights | None:
        """Return the current caller's permissions according to local state."""
        caller = current.get()
        if caller.version != self.gate.records.access_version:
            self.gate.renew(caller)
        return caller.rights

    def may_read(self, key: bytes) -> bool:
        """Return whether local state lets the current caller read the key."""
        rights = self.rights()
        return rights is not None and has_key(rights.reads, key)

    def check_reads(self, *spans: Span, why: str = "") -> None:
        """Raise NodeError unless all ranges may be read. ``reason`` is added to the message."""
        self._check(spans, Rights.may_read, "to read", why)

    def check_writes(self, *spans: Span) -> None:
        """Raise NodeError unless all ranges may be written."""
        self._check(spans, Rights.may_write, "to write")

    def _check(
        self,
        spans: Iterable[Span],
        allows: Callable[[Rights, Span], bool],
        what: str,
        why: str = "",
    ) -> None:
        for span in spans:
            rights = self.rights()
            if rights is None or not allows(rights, span):
                self._settle(allows, f"{what} {_say(span)}{why}", span)

    def check_known(self) -> None:
        """Raise NodeError if the current caller is unknown or has been revoked."""
        self._settle(lambda _: True, Need.NAME.value)

    def check_administers(self) -> None:
        """Raise NodeError unless the current caller is an administrator."""
        self.check(lambda rights: rights.administers, Need.ADMINISTRATION.value)

    def check(self, allows: Callable[[Rights], bool], wanted: str) -> None:
        """Raise NodeError unless ``allows`` accepts the current caller's permissions."""
        rights = self.rights()
        if rights is None or not allows(rights):
            self._settle(allows, wanted)

    def _settle(
        self, allows: Callable[..., bool], wanted: str, *asked: Span, what: str = ""
    ) -> None:
        """Catch up with the leader and check again; raise NodeError if access is still denied."""
        caller = current.get()
        try:
            self.catch_up()
        except NodeError as error:
            if caller.rights is None:  # the original message may name members
                raise type(error)(
                    "the caller cannot be authenticated now; nothing was done"
                ) from None
            raise
        self.gate.renew(caller)
        if caller.rights is None and caller.hashed:
            self.meet(caller.hashed)
            self.gate.renew(caller)
        if caller.rights is None:
            self.audit.refused(Unauthenticated.code, what or wanted)
            if caller.certified and not caller.hashed:
                raise Unauthenticated(_NOT_LET_IN.format(caller.certified))
            raise Unauthenticated(NO_TOKEN)
        if not allows(caller.rights, *asked):
            self.audit.refused(Forbidden.code, f"{wanted}, for {what}" if what else wanted)
            name = f"the user {caller.name}" if caller.name else "a client without a token"
            right = wanted.removeprefix("permission ")
            raise Forbidden(f"{name} has no permission {right}; nothing was done")

    def catch_up(self) -> None:
        """Wait until this node has applied all earlier commits; raises NodeError."""
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout)


def _say(span: Span) -> str:
    """Describe a key range for an error message."""
    start, end = span
    begins = start.decode(errors="backslashreplace")
    if is_single_key(span):
        return f"the key {begins}"
    if span == span_of_prefix(start):
        return f"the prefix {begins}" if start else "all keys"
    behind = "onwards" if end is None else f"up to {end.decode(errors='backslashreplace')}"
    return f"the keys from {begins} {behind}"
