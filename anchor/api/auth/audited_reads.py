"""Records the reads below the prefixes of ``--audit-reads``.

Authorization passes the requests that it allows to the parts in this module, instead of those of
the node. They therefore see every API and fast path, no denied request, and only the ranges that
the caller may read. Without the flag, none of them is created.

A record ends with the kind of the read. ``get`` covers keys and ranges at any revision, including
those that a transaction returns, the comparisons of etcd's read-only transactions, service
instances and etcd's hashes. ``condition`` and ``transaction`` cover what a write compares or may
read in any branch, and ``previous values`` a write with etcd's ``prev_kv``.

A record names the audited part of the requested range, whether or not it holds any keys, and
even if the request fails later. A request that reads in several steps can count more than once.
If a request reads more than 16 ranges, they can share one record.
"""

from __future__ import annotations

from contextvars import copy_context
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, cast

from anchor.api.auth.authorized_requests import context_template
from anchor.api.auth.authorized_watches import AuthorizedWatches
from anchor.api.auth.authorizer import describe_range
from anchor.event_loop.request_trace import client_address
from anchor.fsm import (
    Transaction,
    accessed_ranges,
    decode_command,
    decode_write_options,
    write_options_offset,
)
from anchor.node.requests.request import Read, Txn, WriteKey
from anchor.node.store import Store
from anchor.node.watch.fan_out import watched_range
from anchor.security.access_policy import current_caller
from anchor.security.permissions import (
    ALL_KEYS,
    contains_key,
    contains_range,
    intersect_ranges,
    merge_ranges,
    prefix_range,
    single_key_range,
)
from anchor.settings import MAX_KEY_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from anchor.api.auth.authorizer import Authorizer
    from anchor.fsm import KeyRange, ListQuery
    from anchor.node.reads.context import ReadContext
    from anchor.node.reads.queries import Reads
    from anchor.node.reads.scanner import Cursor
    from anchor.node.requests.request import OnDone, Request, SubmitAs
    from anchor.node.watch.fan_out import WatchFormat, WatchScope
    from anchor.security.identities import CertificateUser

MAX_SEPARATE_RANGES = 16
"""More ranges share one record, because each line to a pipe blocks the event loop for a moment."""


def _listed_ranges(query: ListQuery) -> Iterable[KeyRange]:
    requested = (prefix_range(query.prefix),)
    return requested if query.within is None else intersect_ranges(requested, query.within)


RECORDED: dict[str, tuple[str, Callable[..., Iterable[KeyRange]]]] = {
    "read_as_of": ("get", lambda key: [single_key_range(key)]),
    "get_as_of": ("get", lambda key: [single_key_range(key)]),
    "keys": ("list", _listed_ranges),
    "locks": ("locks", _listed_ranges),
    "lock_queue": ("locks", lambda name: [prefix_range(name + b"/")]),
    "history_changes": ("history", attrgetter("key_ranges")),
    "history_differences": ("history", attrgetter("key_ranges")),
    "entries": ("export", lambda prefix: [prefix_range(prefix)]),
    "backup": ("backup", lambda _consistency: [ALL_KEYS]),
    "pin_state": ("backup", lambda: [ALL_KEYS]),
}
"""For methods of ``Reads``: the kind of read, and a function from the first argument to ranges."""

UNRECORDED = (
    "replaced_at",  # ``authorize_previous`` records the values that the client has asked for.
    # These return no values.
    "resolve_point",
    "readable_ranges",
    "last_deletion",
    "get_first",
    "sessions",
    "sessions_from",
    "first_key_of_session",
    "keys_of_session",
)


class ReadAuditor:
    """Its ``store`` is that of the node, with reads recorded for the current caller."""

    def __init__(self, store: Store, authorizer: Authorizer, prefixes: Iterable[bytes]) -> None:
        self._node = store
        self._authorizer = authorizer
        self._audited = merge_ranges(map(prefix_range, prefixes))
        reads = cast("Reads", _AuditedReads(store.reads, self))
        self.store = Store(self._submit, reads, store.watches, store.admin, store.state)

    def record(self, kind: str, key_ranges: Iterable[KeyRange]) -> None:
        """Record the audited parts of these ranges. Never switches greenlets."""
        descriptions = [
            # The bounds of a range may be far longer than any key.
            describe_range((start[:MAX_KEY_BYTES], end and end[: MAX_KEY_BYTES + 1]))
            for start, end in intersect_ranges(key_ranges, self._audited)
        ]
        if len(descriptions) > MAX_SEPARATE_RANGES:
            descriptions = [", ".join(descriptions)]
        for description in descriptions:
            self._authorizer.audit.record_read(f"{description} ({kind})")

    def _submit(self, request: Request, on_done: OnDone) -> None:
        if isinstance(request, Read | WriteKey) and request.key is not None:
            if request.key and contains_key(self._audited, request.key):
                if isinstance(request, Read):
                    self.record("get", [single_key_range(request.key)])
                elif _has_condition(request.command):
                    self.record("condition", [single_key_range(request.key)])
        elif isinstance(request, WriteKey | Txn):
            command = decode_command(request.command)
            if isinstance(command, Transaction):
                self.record("transaction", accessed_ranges(command)[0])
        self._node.submit(request, on_done)

    def with_caller(self, submit_as: SubmitAs) -> SubmitAs:
        """Make the client of a fast path the current caller, which that path otherwise avoids."""
        access = self._authorizer.access

        def submit(  # noqa: PLR0913, PLR0917 - the signature of SubmitAs
            token: bytes | None,
            cert_user: CertificateUser | None,
            host: str,
            request: Request,
            on_done: OnDone,
            message: str = "",
        ) -> bool:
            caller, context = access.caller(token, cert_user), copy_context()
            context.run(current_caller.set, caller)
            context.run(client_address.set, host)
            if access.is_open:  # ``on_done`` may read too. Otherwise authorization sets its caller.
                run: Callable[..., None] = context_template(caller, host).copy().run
                on_done = partial(run, on_done)
            return context.run(submit_as, token, cert_user, host, request, on_done, message)

        return submit


def _has_condition(command: bytes) -> bool:
    condition, *_ = decode_write_options(command[write_options_offset(command) :])
    return condition is not None


class _AuditedReads:
    """The part ``reads``. A new method cannot be called until one of the tables above has it."""

    def __init__(self, reads: Reads, auditor: ReadAuditor) -> None:
        self._reads = reads
        self._auditor = auditor
        for name in RECORDED:
            setattr(self, name, partial(self._record_and_call, name))
        for name in UNRECORDED:
            setattr(self, name, getattr(reads, name))

    def _record_and_call(self, name: str, *arguments: object, **options: object) -> object:
        kind, ranges_of = RECORDED[name]
        self._auditor.record(kind, ranges_of(*arguments[:1]))
        return getattr(self._reads, name)(*arguments, **options)

    def read_few(self, key_range: KeyRange, *limits: int, keys_only: bool) -> object:
        records = self._reads.read_few(key_range, *limits, keys_only=keys_only)
        if records is not None:  # Otherwise a scan follows.
            self._auditor.record("get", [key_range])
        return records

    def scan(self, key_range: KeyRange, revision: int, context: ReadContext) -> Cursor:
        """Record a range once, although a response may scan it repeatedly and in parts."""
        previous = context.cache.get(self)
        if previous is None or not contains_range((previous,), key_range):
            context.cache[self] = key_range
            self._auditor.record("get", [key_range])
        return self._reads.scan(key_range, revision, context)


class AuditedWatches(AuthorizedWatches):
    """Records a watch when it is authorized, because its events come from shared buffers."""

    def __init__(self, store: Store, authorizer: Authorizer, auditor: ReadAuditor) -> None:
        super().__init__(store, authorizer)
        self._auditor = auditor

    @property
    def checks_permissions(self) -> bool:
        """True even on an open node, so that handlers never skip ``authorize_previous``."""
        return True

    def authorize_watch(self, scope: WatchScope, encoder: WatchFormat) -> None:
        super().authorize_watch(scope, encoder)
        self._auditor.record("watch", [watched_range(scope, encoder)])

    def authorize_previous(self, scope: WatchScope, encoder: WatchFormat) -> None:
        super().authorize_previous(scope, encoder)
        self._auditor.record("previous values", [watched_range(scope, encoder)])
