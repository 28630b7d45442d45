"""The components that the worker process serves its connections with."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, cast

from anchor.system.request_trace import NO_RECORDER, Recorder

if TYPE_CHECKING:
    from anchor.api.auth.authorized_store import AuthorizedStore
    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.diagnostics.http_load import HttpLoad
    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.net.request_counters import RequestCounters
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import Store
    from anchor.node.requests.request import SubmitAs


class ServerContext(NamedTuple):
    """``authorizer`` and ``tls_acceptor`` are None without ``--secure``."""

    store: Store
    authorizer: Authorizer | None
    tls_acceptor: TlsAcceptor | None
    key_values: SingleKeyHandler
    gateway: UnaryGateway
    counters: RequestCounters
    load: HttpLoad
    slow_recorder: Recorder = NO_RECORDER

    @property
    def submit_as(self) -> SubmitAs | None:
        """The store's method for clients without a greenlet, or None without ``--secure``."""
        return None if self.authorizer is None else cast("AuthorizedStore", self.store).submit_as
