"""A watch wrapper that sends callers only the changes that they may read.

When a caller's permissions change, its synced watchers are checked again before they receive
another event, so that check cannot yield. An unsynced watcher is checked before each batch of
history.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from anchor.node.watch.fan_out import watched_range
from anchor.replica.errors import Forbidden, Unauthenticated
from anchor.security.access_policy import NO_CALLER, current_caller

if TYPE_CHECKING:
    from anchor.api.auth.authorizer import Authorizer
    from anchor.fsm import Change, KeyRange, RevokedChanges
    from anchor.node.store import Store
    from anchor.node.watch.fan_out import Subscriber, WatchFormat, WatchHub, WatchScope
    from anchor.replica.errors import NodeError
    from anchor.security.access_policy import Caller
    from anchor.security.permissions import Permissions
else:
    WatchHub = object  # Nothing is inherited, so a method without a wrapper cannot be called.


class _Delegate:
    def __init__(self, target: str) -> None:
        self._target = target

    def __set_name__(self, owner: type, name: str) -> None:
        setattr(owner, name, property(attrgetter(f"{self._target}.{name}")))


def delegate(target: str) -> Any:  # noqa: ANN401 - the type of the wrapped attribute
    """Declare a property that returns the same-named attribute of ``target``, unchecked."""
    return _Delegate(target)


@dataclass(slots=True)
class _CallerWatches:
    """One caller's watchers, and permissions that are known to allow all of them, if any are."""

    allowed_by: Permissions | None
    watchers: dict[Subscriber, tuple[WatchScope, WatchFormat]] = field(default_factory=dict)


class AuthorizedWatches(WatchHub):
    """The part ``watches`` of a store that enforces the current caller's permissions."""

    revision = delegate("_watches")
    delivered_revision = delegate("_watches")
    is_dropping = delegate("_watches")
    call_when_delivered = delegate("_watches")
    dispatch = delegate("_watches")
    check = delegate("_watches")
    has_changes_after = delegate("_watches")
    call_at = delegate("_watches")
    cancel_call = delegate("_watches")
    cancel_one = delegate("_watches")
    cancel_all = delegate("_watches")
    lagging = delegate("_watches")

    def __init__(self, store: Store, authorizer: Authorizer) -> None:
        self._watches = store.watches
        self._authorizer = authorizer
        self._callers: dict[Subscriber, Caller] = {}
        self._by_caller: dict[Caller, _CallerWatches] = {}
        store.state.access_change_callbacks.append(self._reauthorize)

    @property
    def checks_permissions(self) -> bool:
        return not self._authorizer.access.is_open

    def subscribe(
        self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat, revision: int
    ) -> bool:
        """Subscribe if the caller may read the whole watched range; else raise NodeError."""
        caller = current_caller.get()
        if not self._authorizer.access.is_open:
            if caller is NO_CALLER:  # on the event loop: the watcher retries on its own greenlet
                return False
            self._authorizer.check_reads(watched_range(scope, encoder))
        is_synced = self._watches.subscribe(watcher, scope, encoder, revision)
        if is_synced:
            self._forget(watcher)
            allowed_by = None if self._authorizer.access.is_open else caller.permissions
            held = self._by_caller.setdefault(caller, _CallerWatches(allowed_by))
            if held.allowed_by != allowed_by:
                held.allowed_by = None
            self._callers[watcher], held.watchers[watcher] = caller, (scope, encoder)
        return is_synced

    def _forget(self, watcher: Subscriber) -> None:
        if (caller := self._callers.pop(watcher, None)) is not None:
            watchers = self._by_caller[caller].watchers
            del watchers[watcher]
            if not watchers:
                del self._by_caller[caller]

    def authorize_watch(self, scope: WatchScope, encoder: WatchFormat) -> None:
        """Raise NodeError unless the caller may read the whole watched range."""
        self._authorizer.check_reads(watched_range(scope, encoder))

    authorize_previous = authorize_watch

    def unsubscribe(self, watcher: Subscriber, scope: WatchScope, encoder: WatchFormat) -> None:
        self._forget(watcher)
        self._watches.unsubscribe(watcher, scope, encoder)

    def _reauthorize(self) -> None:
        """Cancel the watches whose callers have lost read permission."""
        access = self._authorizer.access
        if access.is_open:
            return
        for caller, held in list(self._by_caller.items()):
            if caller.version != access.records.access_version:  # An expiry has refreshed its own.
                access.refresh(caller)
            permissions = caller.permissions
            if permissions is not None and permissions == held.allowed_by:
                continue
            held.allowed_by = permissions
            for watcher, (scope, encoder) in list(held.watchers.items()):
                error: NodeError
                if permissions is None:
                    error = Unauthenticated(caller.revocation or "authentication is now required")
                elif not permissions.may_read(watched_range(scope, encoder)):
                    error = Forbidden("read permission for this watch was revoked")
                else:
                    continue
                self._forget(watcher)
                self._watches.cancel_one(watcher, scope, encoder, error)

    def changes_after(
        self, revision: int, key_range: KeyRange
    ) -> tuple[list[Change] | RevokedChanges, int]:
        """Read history for a caller that ``subscribe`` has just authorized."""
        if current_caller.get() is NO_CALLER and not self._authorizer.access.is_open:
            raise Unauthenticated("the caller is not authenticated")
        return self._watches.changes_after(revision, key_range)
