"""The components that the worker process serves its connections with."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from anchor.system.request_trace import NO_RECORDER, Recorder

if TYPE_CHECKING:
    from anchor.api.etcd_gateway import UnaryGateway
    from anchor.api.kv.single_key import SingleKeyHandler
    from anchor.api.net.http_load import HttpLoad
    from anchor.api.net.request_counters import RequestCounters
    from anchor.api.net.tls_accept import TlsAcceptor
    from anchor.api.store import ApiStore


class ServerContext(NamedTuple):
    """``tls_acceptor`` is None without ``--secure``."""

    store: ApiStore
    tls_acceptor: TlsAcceptor | None
    key_values: SingleKeyHandler
    gateway: UnaryGateway
    counters: RequestCounters
    load: HttpLoad
    slow_recorder: Recorder = NO_RECORDER
