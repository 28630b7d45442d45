"""Clients with small reads and writes that record a history for the linearizability checker."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.soak.etcd.clients import EtcdClient
from tests.soak.etcd.etags import etags_of, with_etags
from tests.soak.rounds import CONSISTENCIES
from tests.soak.workloads.clients import Client, Style
from tests.soak.workloads.keys import Keys
from tests.support.cluster.etcd_connections import EtcdApi

if TYPE_CHECKING:
    from tests.soak.heavy.cluster import HeavyHosts
    from tests.support.linearizability import Operation

PAUSE_SECONDS = 0.25


class Recorders:
    """Clients of the ordinary soak test, at a slower rate. They start immediately."""

    def __init__(self, hosts: HeavyHosts, name: str) -> None:
        keys = Keys(name)
        self._native = [
            Client(f"{name}/{style.value}", hosts.all, keys, style, CONSISTENCIES)
            for style in Style
        ]
        apis = () if hosts.variant.tls else tuple(EtcdApi)  # these clients do not support TLS
        self._etcd = [
            EtcdClient(f"{name}/{api.value}", hosts.all, keys, api, CONSISTENCIES) for api in apis
        ]
        self._all = [*self._native, *self._etcd]
        for client in self._all:
            client.pause_seconds = PAUSE_SECONDS
            client.start()

    def finish(self) -> tuple[list[Operation], list[str]]:
        """Stop the clients; return their history and the invalid responses that they received."""
        for client in self._all:
            client.stop()
        for client in self._all:
            client.join()
        history = [operation for client in self._native for operation in client.history]
        etags = etags_of(history, ())
        for client in self._etcd:
            history += with_etags(client.history, etags)
        return history, [
            f"response: {failure}" for client in self._all for failure in client.failures
        ]
