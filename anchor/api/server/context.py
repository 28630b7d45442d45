"""The components that the worker process serves its connections with."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.net.accounting import HttpAccounting
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import ApiStore


class ServerContext(NamedTuple):
    """``tls_acceptor`` is None without ``--secure``."""

    store: ApiStore
    tls_acceptor: TlsAcceptor | None
    key_values: SingleKeyHandler
    gateway: UnaryGateway
    accounting: HttpAccounting
