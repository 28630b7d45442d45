"""The components that a worker process serves its connections with."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from anchor.api.auth.authorizer import Authorizer
    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.net.request_counters import RequestCounters
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import Store


class ServerContext(NamedTuple):
    """``authorizer`` and ``tls_acceptor`` are None without ``--secure``."""

    store: Store
    authorizer: Authorizer | None
    tls_acceptor: TlsAcceptor | None
    key_values: SingleKeyHandler
    gateway: UnaryGateway
    counters: RequestCounters
