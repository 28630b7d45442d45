"""One round: run the workloads under faults, heal the cluster, and check the results."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING

from tests.cluster.processes import eventually
from tests.linearizability import Kind, Operation, Outcome
from tests.linearizability.checker import Violation, check
from tests.soak.accounts import Entry, wrong_accounts
from tests.soak.asking import Fate, Line
from tests.soak.audience import Audience
from tests.soak.clients import Client, Style
from tests.soak.etcd.clients import EtcdClient
from tests.soak.etcd.lines import Door
from tests.soak.etcd.numbering import etags_of, with_etags
from tests.soak.etcd.tenants import Tenant
from tests.soak.etcd.watchers import GrpcWatcher, JsonWatcher
from tests.soak.faults import ROOM
from tests.soak.hosts import PATIENCE_SECONDS
from tests.soak.keys import Keys
from tests.soak.programs import Program, ProgramWatcher
from tests.soak.requests import Request
from tests.soak.services import SERVICES, Service, early, late
from tests.soak.striking import Lane
from tests.soak.transactions import Transaction

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from tests.soak.faults import Fault
    from tests.soak.hosts import Host, Hosts

CLIENTS_OF_EACH_STYLE = 2  # plus one reader that is pinned to each node
OTHERS = "others/"  # prefix of the expiring keys: locks and service registrations
CONSISTENCIES = ("linearizable", "lease")  # lease reads are linearizable while clock rates agree
MEMORY_BYTES_MAX = 400 << 20
OPEN_FILES_MAX = 400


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
        self.told: list[Operation] = []  # watch events and stale reads, as read operations
        self.connections = 0  # of watchers
        self.turns = 0  # lock acquisitions
        self.refused = 0  # writes by holders that had lost their lock
        self.violations: list[Violation] = []
        self.wrong: list[str] = []
        self.seconds = 0.0
        self._hosts = hosts
        keys = Keys(name)
        self._clients = [
            Client(f"{name}/{style.value}{number}", hosts.all, keys, style, consistencies)
            for style in (Style.PLAIN, Style.IN_SESSION, Style.WITH_KEY)
            for number in range(CLIENTS_OF_EACH_STYLE)
        ]
        self._strangers = [
            EtcdClient(f"{name}/{door.value}", hosts.all, keys, door, consistencies)
            for door in Door
        ]
        by_program = partial(Program, hosts.all)
        self._programs = [
            Client(
                f"{name}/program{number}", hosts.all, keys, Style.PLAIN, consistencies, by_program
            )
            for number in range(CLIENTS_OF_EACH_STYLE)
        ]
        self._clients += [
            *self._programs,
            *(
                Client(f"{name}/reader/{host.node_id}", [host], keys, Style.READING, consistencies)
                for host in hosts.all
            ),
        ]
        # This client makes the first and the last change of the round.
        self._chronicler = Client(f"{name}/chronicler", hosts.all, keys, Style.WITH_KEY, ())
        self._services = [
            Service(f"{OTHERS}{name}/service{number}", hosts.all) for number in range(SERVICES)
        ]
        self._services += [Tenant(f"{OTHERS}{name}/{door.value}", hosts.all, door) for door in Door]
        self._lanes = [
            Lane(hosts, faults, f"{name}/{number}", self._served_since)
            for number, faults in enumerate(lanes)
        ]

    @property
    def struck(self) -> list[Fault]:
        """Every injected fault, with repetitions."""
        return [fault for lane in self._lanes for fault in lane.struck]

    @property
    def diary(self) -> list[tuple[float, str]]:
        """The start and end time of each fault."""
        return sorted(note for lane in self._lanes for note in lane.diary)

    @property
    def acknowledged(self) -> int:
        """The number of acknowledged writes."""
        return sum(
            operation.outcome is Outcome.DONE and operation.kind is not Kind.GET
            for operation in self.history
        )

    @property
    def by_etcd(self) -> int:
        """The number of operations through the etcd API."""
        return sum(len(client.history) + len(client.stale) for client in self._strangers)

    @property
    def by_asyncio(self) -> int:
        """The number of operations through the asyncio client."""
        return sum(len(client.history) for client in self._programs)

    def run(self) -> None:
        """Run the round. Misbehaviour of the cluster is recorded, not raised."""
        began = time.monotonic()
        holders = self._hosts.holders
        turns, refused = len(holders.resource.all_turns()), len(holders.refused)
        # All changes of earlier rounds are at or before this revision.
        since = self._change([f"{self.name}/first"]) - 1
        watchers = (GrpcWatcher, JsonWatcher, ProgramWatcher)
        audience = Audience(self._hosts.all, f"{self.name}/", since, OTHERS, watchers)
        audience.start()
        holders.start(OTHERS)
        for client in (*self._clients, *self._strangers, *self._services):
            client.start()
        for lane in self._lanes:
            lane.start()
        for lane in self._lanes:
            lane.join()
            self.wrong += lane.wrong
        try:
            self._make_peace(audience)
        except AssertionError as error:
            self.wrong.append(str(error))
            audience.expect(0)
        audience.join()
        holders.kill()
        self.turns = len(holders.resource.all_turns()) - turns
        self.refused = len(holders.refused) - refused
        self._judge(audience)
        self.seconds = time.monotonic() - began

    def _served_since(self, moment: float) -> bool:
        return any(client.done_at > moment for client in self._clients)

    def _serves_everybody_since(self, moment: float) -> bool:
        """Return whether native clients and every etcd client have written since then."""
        strangers = all(client.done_at > moment for client in self._strangers)
        return strangers and self._served_since(moment)

    def _make_peace(self, audience: Audience) -> None:
        """Wait until the cluster is healthy and all workloads have finished."""
        cluster, healed_at = self._hosts.cluster, time.monotonic()
        cluster.wait_until_healthy(PATIENCE_SECONDS)
        eventually(
            "all clients are served",
            lambda: self._serves_everybody_since(healed_at),
            PATIENCE_SECONDS,
        )
        served_at = time.monotonic()
        for service in self._services:
            service.end()
        self._hosts.holders.end(healed_at)
        self._end_clients()
        for service in self._services:
            self.wrong += late(service.stays, served_at)
        audience.expect(self._change(audience.last_keys))
        self._change(audience.last_keys)
        cluster.wait_until_caught_up(PATIENCE_SECONDS)

    def _change(self, keys: Iterable[str]) -> int:
        """Put these keys in one unconditional transaction and return its revision."""
        value = f"{self._chronicler.name}-{len(self._chronicler.history)}"
        puts = [Request(Kind.PUT, key, f"{value} of {key}") for key in keys]
        self._chronicler.end()  # starts its retry deadline
        self._chronicler.write(Transaction(tuple(puts), ()))
        self._chronicler.hang_up()
        revision = self._chronicler.history[-1].revision
        assert revision is not None, "no response from a healed cluster"
        return revision

    def _end_clients(self) -> None:
        """Stop all clients and wait until their last requests complete or time out."""
        everybody: list[Client | Service] = [*self._clients, *self._strangers, *self._services]
        for each in everybody:
            each.end()
        for each in everybody:
            each.join()

    def _judge(self, audience: Audience) -> None:
        """Read every key once more, and run all checks."""
        self._end_clients()
        for client in (*self._clients, self._chronicler):
            self.history += client.history
            self.wrong += client.wrong
        stale = self._hear_strangers(audience)
        try:
            entries = self._read_all()
        except AssertionError as error:
            self.wrong.append(str(error))
        else:
            self.wrong += wrong_accounts(self.history, entries)
        for service in self._services:
            self.wrong += [*service.wrong, *early(service.stays)]
        self.wrong += self._hosts.holders.complaints()
        self.wrong += [why for host in self._hosts.all for why in excesses(host)]
        may_forget = any(fault.kind is ROOM for fault in self.struck)
        self.wrong += audience.complaints(self.history, may_forget=may_forget)
        self.told = [*audience.as_reads(), *stale]
        self.connections = audience.connections
        self.violations = check(self.history)
        if (violation := audience.violation([*self.history, *stale])) is not None:
            self.violations.append(violation)

    def _hear_strangers(self, audience: Audience) -> list[Operation]:
        """Add the etcd clients' operations to the history, and return their stale reads."""
        etags = etags_of(self.history, audience.followings)
        stale: list[Operation] = []
        for client in self._strangers:
            self.history += with_etags(client.history, etags)
            stale += with_etags(client.stale, etags)
            self.wrong += client.wrong
        return stale

    def _read_all(self) -> dict[str, Entry]:
        keys = sorted({operation.key for operation in self.history})
        hosts = [host for host in self._hosts.all if not host.has_exited]
        shares = [keys[number :: len(hosts)] for number in range(len(hosts))]
        entries: dict[str, Entry] = {}
        with ThreadPoolExecutor(len(hosts)) as pool:
            for read, found in pool.map(self._read, hosts, shares):
                self.history += read
                entries |= found
        return entries

    def _read(self, host: Host, keys: Iterable[str]) -> tuple[list[Operation], dict[str, Entry]]:
        """Read keys through one node, and return the operations and the existing entries."""
        line = Line(host, PATIENCE_SECONDS)
        read, entries = [], {}
        for key in keys:
            began = time.monotonic()
            reply = line.ask("GET", f"/kv/{key}", b"", {"Accept": "application/json"})
            assert reply.fate is Fate.DECIDED, f"{host.node_id} failed to read {key}: {reply}"
            value = None
            if reply.status == 200:
                found = json.loads(reply.body)
                value = found["value"].rstrip()
                entries[key] = Entry(
                    found["create_revision"], found["mod_revision"], found["version"]
                )
            client, ended = f"{self.name}/last/{host.node_id}", time.monotonic()
            told = Operation(client, Kind.GET, key, began, ended, Outcome.DONE, value, reply.etag)
            read.append(told._replace(revision=reply.revision))
        line.close()
        return read, entries


def excesses(host: Host) -> list[str]:
    """Report an unexpected exit, excessive resource use, or a traceback in the log."""
    if host.has_exited or host.process is None:  # a fault that failed midway can leave it stopped
        return [f"{host.node_id} exited unexpectedly"]
    memory_bytes, open_files = host.memory_bytes(), host.open_files()
    excesses = []
    if memory_bytes > MEMORY_BYTES_MAX:
        excesses.append(f"{host.node_id} takes {memory_bytes >> 20} MiB of memory")
    if open_files > OPEN_FILES_MAX:
        excesses.append(f"{host.node_id} has {open_files} files open")
    if "Traceback" in host.log_path.read_text():
        excesses.append(f"{host.node_id} has logged a traceback")
    return excesses
