"""A watch wrapper that sends callers only the changes that they may read.

When permissions change, all synced watchers are checked again before they receive another event. An
unsynced watcher is checked before each batch of history.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import KEY_PREFIX, prefix_end, span_of
from anchor.replica.errors import Forbidden, Unauthenticated
from anchor.security.access_policy import NOBODY, current
from anchor.security.permissions import span_of_key

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Judge
    from anchor.api.store import Store
    from anchor.fsm import Change, Span
    from anchor.node.watch.fan_out import Follower, Format, Scope
    from anchor.replica.errors import NodeError
    from anchor.security.access_policy import Caller


class JudgedWatches:
    """An :class:`anchor.etcd.store.Watches` that enforces the current caller's permissions."""

    judges = True

    def __init__(self, store: Store, judge: Judge) -> None:
        self._watches = store.watches
        self._judge = judge
        self._callers: dict[Follower, tuple[Caller, Scope, Format]] = {}
        store.when_rights_change.append(self._look_again)

    def follow(self, follower: Follower, scope: Scope, form: Format, revision: int) -> bool:
        """Subscribe if the caller may read the whole watched range; else raise NodeError."""
        caller = current.get()
        if caller is NOBODY:  # on the hub: the watcher retries on its own greenlet
            return False
        self._judge.check_reads(span_followed(scope, form))
        keeps_up = self._watches.follow(follower, scope, form, revision)
        if keeps_up:
            self._callers[follower] = caller, scope, form
        return keeps_up

    def check_may_follow(self, scope: Scope, form: Format) -> None:
        """Raise NodeError unless the caller may read the whole watched range."""
        self._judge.check_reads(span_followed(scope, form))

    def leave(self, follower: Follower, scope: Scope, form: Format) -> None:
        self._callers.pop(follower, None)
        self._watches.leave(follower, scope, form)

    def _look_again(self) -> None:
        """Cancel the watches whose callers have lost read permission."""
        gate = self._judge.gate
        for follower, (caller, scope, form) in list(self._callers.items()):
            gate.renew(caller)
            why: NodeError | None = None
            if caller.rights is None:
                why = Unauthenticated("the caller's credentials are no longer valid")
            elif not caller.rights.may_read(span_followed(scope, form)):
                why = Forbidden("read permission for this watch was revoked")
            if why is not None:
                del self._callers[follower]
                self._watches.end_one(follower, scope, form, why)

    # ----------------------------------------------------------------- delegated

    @property
    def revision(self) -> int:
        return self._watches.revision

    @property
    def is_telling(self) -> bool:
        return self._watches.is_telling

    def tell(self) -> None:
        self._watches.tell()

    def check(self) -> None:
        self._watches.check()

    def tells_after(self, revision: int) -> bool:
        return self._watches.tells_after(revision)

    def changes_after(self, revision: int, scope: Scope) -> tuple[list[Change], int]:
        """Read history for a caller that ``follow`` has just authorized."""
        if current.get() is NOBODY:
            raise Unauthenticated("the caller is not authenticated")
        return self._watches.changes_after(revision, scope)

    def call_at(self, revision: int, call: Callable[[], None]) -> None:
        self._watches.call_at(revision, call)

    def forget(self, call: Callable[[], None]) -> None:
        self._watches.forget(call)

    def end_one(self, follower: Follower, scope: Scope, form: Format, why: NodeError) -> None:
        self._watches.end_one(follower, scope, form, why)

    def end(self, why: NodeError) -> None:
        self._watches.end(why)


def span_followed(scope: Scope, form: Format) -> Span:
    """Return the watched key range: the scope, narrowed by the bounds of the format."""
    key = scope.stored_key[len(KEY_PREFIX) :]
    start, end = span_of(key, prefix_end(key)) if scope.is_prefix else span_of_key(key)
    first, behind = getattr(form, "first", b""), getattr(form, "end", b"")
    if first:
        start = max(start, first[len(KEY_PREFIX) :])
    if behind:
        end = behind[len(KEY_PREFIX) :] if end is None else min(end, behind[len(KEY_PREFIX) :])
    return start, end
