"""One round: run the workloads under faults, heal the cluster, and check the results."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.soak.checks.watcher_group import WatcherGroup
from tests.soak.checks.write_counts import FinalEntry, check_write_counts
from tests.soak.etcd.clients import EtcdClient
from tests.soak.etcd.etags import etags_of, with_etags
from tests.soak.etcd.leases import LeaseService
from tests.soak.etcd.watchers import GrpcWatcher, JsonWatcher
from tests.soak.faults.catalog import FULL_DISK, Fault
from tests.soak.faults.lanes import Lane
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Host, Hosts
from tests.soak.workloads.asyncio_client import AsyncioConnection, AsyncioWatcher
from tests.soak.workloads.clients import Client, Style
from tests.soak.workloads.keys import Keys
from tests.soak.workloads.requests import Request
from tests.soak.workloads.services import SERVICES, Service, check_early_expiry, check_late_expiry
from tests.soak.workloads.transactions import Transaction
from tests.support.cluster.etcd_connections import EtcdApi
from tests.support.cluster.http_connection import Certainty, HttpConnection, Reply
from tests.support.linearizability import Kind, Operation, Outcome
from tests.support.linearizability.checker import Violation, check
from tests.support.waiting import eventually

CLIENTS_PER_STYLE = 2  # plus one reader that is pinned to each node
OTHERS = "others/"  # prefix of the expiring keys: locks and service registrations
CONSISTENCIES = ("linearizable", "lease")  # lease reads are linearizable while clock rates agree
MAX_MEMORY_BYTES = 400 << 20
MAX_OPEN_FILES = 400


class Round:
    """One round and its results so far."""

    def __init__(
        self,
        hosts: Hosts,
        name: str,
        lanes: Sequence[Iterable[Fault]],
        consistencies: Sequence[str] = CONSISTENCIES,
    ) -> None:
        self.name = name
        self.history: list[Operation] = []
        self.stale_reads: list[Operation] = []  # watch events and stale reads, as read operations
        self.connections = 0  # of watchers
        self.acquisitions = 0  # lock acquisitions
        self.fenced_writes = 0  # writes by holders that had lost their lock
        self.violations: list[Violation] = []
        self.failures: list[str] = []
        self.seconds = 0.0
        self._hosts = hosts
        keys = Keys(name)
        self._clients = [
            Client(f"{name}/{style.value}{number}", hosts.all, keys, style, consistencies)
            for style in (Style.PLAIN, Style.IN_SESSION, Style.WITH_KEY)
            for number in range(CLIENTS_PER_STYLE)
        ]
        self._etcd_clients = [
            EtcdClient(f"{name}/{api.value}", hosts.all, keys, api, consistencies)
            for api in EtcdApi
        ]
        connect_asyncio = partial(AsyncioConnection, hosts.all)
        self._asyncio_clients = [
            Client(
                f"{name}/program{number}",
                hosts.all,
                keys,
                Style.PLAIN,
                consistencies,
                connect_asyncio,
            )
            for number in range(CLIENTS_PER_STYLE)
        ]
        self._clients += [
            *self._asyncio_clients,
            *(
                Client(f"{name}/reader/{host.node_id}", [host], keys, Style.READING, consistencies)
                for host in hosts.all
            ),
        ]
        # This client makes the first and the last change of the round.
        self._marker_client = Client(f"{name}/chronicler", hosts.all, keys, Style.WITH_KEY, ())
        self._services = [
            Service(f"{OTHERS}{name}/service{number}", hosts.all) for number in range(SERVICES)
        ]
        self._services += [
            LeaseService(f"{OTHERS}{name}/{api.value}", hosts.all, api) for api in EtcdApi
        ]
        self._lanes = [
            Lane(hosts, faults, f"{name}/{number}", self._served_since)
            for number, faults in enumerate(lanes)
        ]

    @property
    def injected(self) -> list[Fault]:
        """Every injected fault, with repetitions."""
        return [fault for lane in self._lanes for fault in lane.injected]

    @property
    def timeline(self) -> list[tuple[float, str]]:
        """The start and end time of each fault."""
        return sorted(event for lane in self._lanes for event in lane.timeline)

    @property
    def acknowledged(self) -> int:
        """The number of acknowledged writes."""
        return sum(
            operation.outcome is Outcome.DONE and operation.kind is not Kind.GET
            for operation in self.history
        )

    @property
    def etcd_operations(self) -> int:
        """The number of operations through the etcd API."""
        return sum(len(client.history) + len(client.stale) for client in self._etcd_clients)

    @property
    def asyncio_operations(self) -> int:
        """The number of operations through the asyncio client."""
        return sum(len(client.history) for client in self._asyncio_clients)

    def run(self) -> None:
        """Run the round. Misbehaviour of the cluster is recorded, not raised."""
        began = time.monotonic()
        holders = self._hosts.holders
        acquisitions, fenced_writes = (
            len(holders.resource.all_acquisitions()),
            len(holders.fenced_writes),
        )
        # All changes of earlier rounds are at or before this revision.
        since = self._put_markers([f"{self.name}/first"]) - 1
        watchers = (GrpcWatcher, JsonWatcher, AsyncioWatcher)
        group = WatcherGroup(self._hosts.all, f"{self.name}/", since, OTHERS, watchers)
        group.start()
        holders.start(OTHERS)
        for client in (*self._clients, *self._etcd_clients, *self._services):
            client.start()
        for lane in self._lanes:
            lane.start()
        for lane in self._lanes:
            lane.join()
            self.failures += lane.failures
        try:
            self._wait_for_recovery(group)
        except AssertionError as error:
            self.failures.append(str(error))
            group.stop_at(0)
        group.join()
        holders.kill()
        self.acquisitions = len(holders.resource.all_acquisitions()) - acquisitions
        self.fenced_writes = len(holders.fenced_writes) - fenced_writes
        self._check(group)
        self.seconds = time.monotonic() - began

    def _served_since(self, since: float) -> bool:
        return any(client.last_write_at > since for client in self._clients)

    def _all_apis_served_since(self, since: float) -> bool:
        """Return whether native clients and every etcd client have written since then."""
        etcd_served = all(client.last_write_at > since for client in self._etcd_clients)
        return etcd_served and self._served_since(since)

    def _wait_for_recovery(self, group: WatcherGroup) -> None:
        """Wait until the cluster is healthy and all workloads have finished."""
        cluster, healed_at = self._hosts.cluster, time.monotonic()
        cluster.wait_until_healthy(HANG_TIMEOUT_SECONDS)
        eventually(
            "all clients are served",
            lambda: self._all_apis_served_since(healed_at),
            HANG_TIMEOUT_SECONDS,
        )
        served_at = time.monotonic()
        for service in self._services:
            service.stop()
        self._hosts.holders.stop(healed_at)
        self._stop_clients()
        for service in self._services:
            self.failures += check_late_expiry(service.registrations, served_at)
        group.stop_at(self._put_markers(group.last_keys))
        self._put_markers(group.last_keys)
        cluster.wait_until_caught_up(HANG_TIMEOUT_SECONDS)

    def _put_markers(self, keys: Iterable[str]) -> int:
        """Put these keys in one unconditional transaction and return its revision."""
        value = f"{self._marker_client.name}-{len(self._marker_client.history)}"
        puts = [Request(Kind.PUT, key, f"{value} of {key}") for key in keys]
        self._marker_client.stop()  # starts its retry deadline
        self._marker_client.write(Transaction(tuple(puts), ()))
        self._marker_client.disconnect()
        revision = self._marker_client.history[-1].revision
        assert revision is not None, "no response from a healed cluster"
        return revision

    def _stop_clients(self) -> None:
        """Stop all clients and wait until their last requests complete or time out."""
        workers: list[Client | Service] = [*self._clients, *self._etcd_clients, *self._services]
        for each in workers:
            each.stop()
        for each in workers:
            each.join()

    def _check(self, group: WatcherGroup) -> None:
        """Read every key once more, and run all checks."""
        self._stop_clients()
        for client in (*self._clients, self._marker_client):
            self.history += client.history
            self.failures += client.failures
        stale = self._collect_etcd_history(group)
        try:
            entries = self._read_all()
        except AssertionError as error:
            self.failures.append(str(error))
        else:
            self.failures += check_write_counts(self.history, entries)
        for service in self._services:
            self.failures += [*service.failures, *check_early_expiry(service.registrations)]
        self.failures += self._hosts.holders.new_failures()
        self.failures += [failure for host in self._hosts.all for failure in check_host(host)]
        may_compact = any(fault.kind is FULL_DISK for fault in self.injected)
        self.failures += group.failures(self.history, may_compact=may_compact)
        self.stale_reads = [*group.as_reads(), *stale]
        self.connections = group.connections
        self.violations = check(self.history)
        if (violation := group.violation([*self.history, *stale])) is not None:
            self.violations.append(violation)

    def _collect_etcd_history(self, group: WatcherGroup) -> list[Operation]:
        """Add the etcd clients' operations to the history, and return their stale reads."""
        etags = etags_of(self.history, group.logs)
        stale: list[Operation] = []
        for client in self._etcd_clients:
            self.history += with_etags(client.history, etags)
            stale += with_etags(client.stale, etags)
            self.failures += client.failures
        return stale

    def _read_all(self) -> dict[str, FinalEntry]:
        keys = sorted({operation.key for operation in self.history})
        hosts = [host for host in self._hosts.all if not host.has_exited]
        portions = [keys[number :: len(hosts)] for number in range(len(hosts))]
        entries: dict[str, FinalEntry] = {}
        with ThreadPoolExecutor(len(hosts)) as pool:
            for read, existing in pool.map(self._read, hosts, portions):
                self.history += read
                entries |= existing
        return entries

    def _read(
        self, host: Host, keys: Iterable[str]
    ) -> tuple[list[Operation], dict[str, FinalEntry]]:
        """Read keys through one node, and return the operations and the existing entries."""
        connection = HttpConnection(host, HANG_TIMEOUT_SECONDS)
        read, entries = [], {}
        for key in keys:
            began = time.monotonic()
            description = f"{host.node_id} reads {key}"
            reply = eventually(
                description, partial(try_read, connection, key), HANG_TIMEOUT_SECONDS
            )
            value = None
            if reply.status == 200:
                document = json.loads(reply.body)
                value = document["value"].rstrip()
                entries[key] = FinalEntry(
                    document["create_revision"], document["mod_revision"], document["version"]
                )
            client, ended = f"{self.name}/last/{host.node_id}", time.monotonic()
            operation = Operation(
                client, Kind.GET, key, began, ended, Outcome.DONE, value, reply.etag
            )
            read.append(operation._replace(revision=reply.revision))
        connection.close()
        return read, entries


def try_read(connection: HttpConnection, key: str) -> Reply | None:
    """Read a key. Return None if a busy machine has made the node exceed its short timeouts."""
    reply = connection.request("GET", f"/kv/{key}", b"", {"Accept": "application/json"})
    if reply.code in {"no_leader", "timeout"}:
        return None
    assert reply.certainty is Certainty.DECIDED, (
        f"{connection.node.node_id} failed to read {key}: {reply}"
    )
    return reply


def check_host(host: Host) -> list[str]:
    """Report an unexpected exit, excessive resource use, or a traceback in the log."""
    if host.has_exited or host.process is None:  # a fault that failed midway can leave it stopped
        return [f"{host.node_id} exited unexpectedly"]
    memory_bytes, open_files = host.memory_bytes(), host.open_files()
    failures = []
    if memory_bytes > MAX_MEMORY_BYTES:
        failures.append(f"{host.node_id} takes {memory_bytes >> 20} MiB of memory")
    if open_files > MAX_OPEN_FILES:
        failures.append(f"{host.node_id} has {open_files} files open")
    if has_unexpected_traceback(host.log_path.read_text()):
        failures.append(f"{host.node_id} has logged a traceback")
    return failures


def has_unexpected_traceback(log: str) -> bool:
    """Return whether a log has a traceback other than that of a stop for a full or failing disk."""
    storage_error = r"anchor\.storage\.errors\.(DiskFault|DiskFull|Sync|Storage)Error"
    disk_error = rf"{storage_error}|OSError: \[Errno (5|28)\]"
    stop = rf'"the node stops because of this error".*\\n({disk_error})(?!.*Traceback)'
    return any("Traceback" in line and not re.search(stop, line) for line in log.splitlines())
