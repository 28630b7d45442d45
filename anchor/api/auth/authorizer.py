"""Who asks, and whether that one may: asked for each request, and for each part of it.

Nobody is refused before this node is sure: a right, or a token, may be newer than what it knows.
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


# Each request comes by these: to look them up anew takes as long as to use them.
_who_asks, _NAME = current.get, Need.NAME

NO_TOKEN = "give a token that is known here: Authorization: Bearer TOKEN"  # noqa: S105 - a sentence
_NOT_LET_IN = (
    "the certificate is the user {0}'s, whom nobody has let in: anchor.pyz user grant {0} does"
)


def admit_to_call(judge: Judge, token: bytes | None, line: Line, call: str) -> None:
    """Let somebody do one of etcd's calls over gRPC; raises an EtcdError."""
    place.set(line.host)
    need = CALL_NEEDS.get(call)
    try:
        judge.admit(token, line.user, need, f"etcd's call {call}")
    except NodeError as error:
        raise refusal_of_call(error, token) from None
    if need is Need.ADMINISTRATION:
        judge.audit.did(f"etcd's call {call}")


def refusal_of_call(error: NodeError, token: bytes | None) -> EtcdError:
    """Say as etcd does why somebody with this token may not do a call."""
    if isinstance(error, Unauthenticated) and not token:
        # Clients ask again and again with a token that is wrong, and not where there is none.
        return failed(Code.INVALID_ARGUMENT, "user name is empty")
    return refusal_of(error)


class Judge:
    """Judges who asks now. What is refused has been looked up with the leader."""

    def __init__(self, store: Store, gate: Gate, timeout_seconds: float) -> None:
        self._store = store
        self.gate = gate
        self.records = gate.records
        self.who_asks = _who_asks
        self.audit = Audit(store.events)
        self._timeout = timeout_seconds
        self._tokenless = Unready("brings no token")
        # Is told the hash of a token that nobody knows: it may be a new administrator's.
        self.meet: Callable[[bytes], None] = lambda _hashed: None

    def take_note(self, token: bytes | None, certified: str) -> None:
        """Remember who asks, whatever for: who is known is told more of what goes wrong."""
        current.set(self.gate.caller(token, certified))

    @staticmethod
    def forget() -> None:
        """Let nobody know who asks: it was somebody else, or has not been heard out."""
        current.set(NOBODY)

    def admit(
        self, token: bytes | None, certified: str, need: Need | None = _NAME, what: str = ""
    ) -> None:
        """Take note of who asks, and raise a NodeError if it may not use what needs this.

        None: nobody has said what it needs, and nobody may use it. ``what`` it is that somebody
        asks for is said where he is refused.
        """
        caller = _who_asks()
        if (
            caller.token is not token  # what is remembered of a client's fields has the same one
            or caller.version != self.records.access_version
            or caller.certified != certified
        ):  # mostly it is who asked last on this connection
            caller = self.gate.caller(token, certified)
            current.set(caller)
        if not caller.name and caller.rights is not None and need is not Need.NOTHING:
            self._tokenless.note(place.get())
        if need is _NAME and caller.rights is not None:
            return
        if need is None:
            raise Forbidden("nobody has said who may use this; nothing was done")
        if not meets(caller.rights, need, caller.name):
            self._settle(lambda rights: meets(rights, need, caller.name), need.value, what=what)

    def caller_who_may(
        self, token: bytes | None, certified: str, key: bytes, *, writes: bool
    ) -> Caller | None:
        """Say who this is, if it is known here that he may read a key, or write it; else None."""
        caller = self.gate.caller(token, certified)
        prefixes = caller.writes if writes else caller.reads
        return caller if caller.name and key.startswith(prefixes) else None

    def rights(self) -> Rights | None:
        """Give the rights of who asks, as this node knows them."""
        caller = current.get()
        if caller.version != self.gate.records.access_version:
            self.gate.renew(caller)
        return caller.rights

    def may_read(self, key: bytes) -> bool:
        """Whether who asks may, as far as this node knows."""
        rights = self.rights()
        return rights is not None and has_key(rights.reads, key)

    def check_reads(self, *spans: Span, why: str = "") -> None:
        """Raise a NodeError if one of these may not be read; ``why`` is for who does not know."""
        self._check(spans, Rights.may_read, "to read", why)

    def check_writes(self, *spans: Span) -> None:
        """Raise a NodeError if one of these may not be written."""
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
        """Raise a NodeError for whoever is not known, or not any more."""
        self._settle(lambda _: True, Need.NAME.value)

    def check_administers(self) -> None:
        """Raise a NodeError unless who asks may do anything."""
        self.check(lambda rights: rights.administers, Need.ADMINISTRATION.value)

    def check(self, allows: Callable[[Rights], bool], wanted: str) -> None:
        """Raise a NodeError unless the rights of who asks allow what is wanted."""
        rights = self.rights()
        if rights is None or not allows(rights):
            self._settle(allows, wanted)

    def _settle(
        self, allows: Callable[..., bool], wanted: str, *asked: Span, what: str = ""
    ) -> None:
        """Refuse, unless what this node did not know yet allows it. Raises a NodeError."""
        caller = current.get()
        try:
            self.catch_up()
        except NodeError as error:
            if caller.rights is None:  # the reason may have names in it
                raise type(error)("nobody can tell now who asks; nothing was done") from None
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
            name = f"the user {caller.name}" if caller.name else "whoever gives no token"
            right = wanted.removeprefix("the right ")
            raise Forbidden(f"{name} has no right {right}; nothing was done")

    def catch_up(self) -> None:
        """Wait until this node has all that was done before; raises a NodeError."""
        self._store.read(b"", Consistency.LINEARIZABLE, self._timeout)


def _say(span: Span) -> str:
    """Name what was asked for."""
    start, end = span
    begins = start.decode(errors="backslashreplace")
    if is_single_key(span):
        return f"the key {begins}"
    if span == span_of_prefix(start):
        return f"what begins with {begins}" if start else "all keys"
    behind = "on" if end is None else f"up to {end.decode(errors='backslashreplace')}"
    return f"the keys from {begins} {behind}"
