"""A watch wrapper that sends callers only the changes that they may read.

When permissions change, all synced watchers are checked again before they receive another event. An
unsynced watcher is checked before each batch of history.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from anchor.fsm import KEY_PREFIX, key_range_of, prefix_end
from anchor.replica.errors import Forbidden, Unauthenticated
from anchor.security.access_policy import NO_CALLER, current_caller
from anchor.security.permissions import single_key_range

if TYPE_CHECKING:
    from collections.abc import Callable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.store import Store
    from anchor.fsm import Change, KeyRange
    from anchor.node.watch.fan_out import Subscriber, WatchFormat, WatchScope
    from anchor.replica.errors import NodeError
    from anchor.security.access_policy import Caller


class AuthorizedWatches:
    """An :class:`anchor.etcd.store.Watches` that enforces the current caller's permissions."""

    checks_permissions = True

    def __init__(self, store: Store, authorizer: Authorizer) -> None:
        self._watches = store.watches
        self._authorizer = authorizer
        self._callers: dict[Subscriber, tuple[Caller, WatchScope, WatchFormat]] = {}
        store.when_rights_change.append(self._reauthorize)

    def subscribe(
        self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat, revision: int
    ) -> bool:
        """Subscribe if the caller may read the whole watched range; else raise NodeError."""
        caller = current_caller.get()
        if caller is NO_CALLER:  # on the hub: the watcher retries on its own greenlet
            return False
        self._authorizer.check_reads(watched_range(scope, encoder))
        is_synced = self._watches.subscribe(watcher, scope, encoder, revision)
        if is_synced:
            self._callers[watcher] = caller, scope, encoder
        return is_synced

    def authorize_watch(self, scope: WatchScope, encoder: WatchFormat) -> None:
        """Raise NodeError unless the caller may read the whole watched range."""
        self._authorizer.check_reads(watched_range(scope, encoder))

    def unsubscribe(self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat) -> None:
        self._callers.pop(watcher, None)
        self._watches.unsubscribe(watcher, scope, encoder)

    def _reauthorize(self) -> None:
        """Cancel the watches whose callers have lost read permission."""
        access = self._authorizer.access
        for watcher, (caller, scope, encoder) in list(self._callers.items()):
            access.refresh(caller)
            error: NodeError | None = None
            if caller.permissions is None:
                error = Unauthenticated("the caller's credentials are no longer valid")
            elif not caller.permissions.may_read(watched_range(scope, encoder)):
                error = Forbidden("read permission for this watch was revoked")
            if error is not None:
                del self._callers[watcher]
                self._watches.cancel_one(watcher, scope, encoder, error)

    # ----------------------------------------------------------------- delegated

    @property
    def revision(self) -> int:
        return self._watches.revision

    @property
    def is_delivering(self) -> bool:
        return self._watches.is_delivering

    def dispatch(self) -> None:
        self._watches.dispatch()

    def check(self) -> None:
        self._watches.check()

    def has_changes_after(self, revision: int) -> bool:
        return self._watches.has_changes_after(revision)

    def changes_after(self, revision: int, scope: WatchScope) -> tuple[list[Change], int]:
        """Read history for a caller that ``subscribe`` has just authorized."""
        if current_caller.get() is NO_CALLER:
            raise Unauthenticated("the caller is not authenticated")
        return self._watches.changes_after(revision, scope)

    def call_at(self, revision: int, callback: Callable[[], None]) -> None:
        self._watches.call_at(revision, callback)

    def cancel_call(self, callback: Callable[[], None]) -> None:
        self._watches.cancel_call(callback)

    def cancel_one(
        self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat, error: NodeError
    ) -> None:
        self._watches.cancel_one(watcher, scope, encoder, error)

    def cancel_all(self, error: NodeError) -> None:
        self._watches.cancel_all(error)


def watched_range(scope: WatchScope, encoder: WatchFormat) -> KeyRange:
    """Return the watched key range: the scope, narrowed by the bounds of the format."""
    key = scope.stored_key[len(KEY_PREFIX) :]
    start, end = key_range_of(key, prefix_end(key)) if scope.is_prefix else single_key_range(key)
    first, last = getattr(encoder, "first", b""), getattr(encoder, "end", b"")
    if first:
        start = max(start, first[len(KEY_PREFIX) :])
    if last:
        end = last[len(KEY_PREFIX) :] if end is None else min(end, last[len(KEY_PREFIX) :])
    return start, end
