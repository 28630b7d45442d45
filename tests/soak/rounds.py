"""One round: clients and faults, then peace, then the truth."""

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

CLIENTS_OF_EACH_STYLE = 2  # beside one that reads on each node, and stays there
OTHERS = "others/"  # below it are the keys that end: locks, and what services register
CONSISTENCIES = ("linearizable", "lease")  # a lease is as good while clocks run alike
MEMORY_BYTES_MAX = 400 << 20
OPEN_FILES_MAX = 400


class Round:
    """What happened in it, as far as it has got, and what was ``wrong``."""

    def __init__(
        self,
        hosts: Hosts,
        name: str,
        lanes: Sequence[Iterable[Fault]],
        consistencies: Sequence[str] = CONSISTENCIES,
    ) -> None:
        self.name = name
        self.history: list[Operation] = []
        self.told: list[Operation] = []  # what watchers were told, as if they had read it
        self.connections = 0  # of watchers
        self.turns = 0  # of those who take locks
        self.refused = 0  # writes of those whose turn was over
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
        # It makes the first change, and the last one.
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
        """All faults that happened, each as often as it did."""
        return [fault for lane in self._lanes for fault in lane.struck]

    @property
    def diary(self) -> list[tuple[float, str]]:
        """When each fault began and was over."""
        return sorted(note for lane in self._lanes for note in lane.diary)

    @property
    def acknowledged(self) -> int:
        """Writes that were answered as done."""
        return sum(
            operation.outcome is Outcome.DONE and operation.kind is not Kind.GET
            for operation in self.history
        )

    @property
    def by_etcd(self) -> int:
        """Operations of clients who came by etcd's door."""
        return sum(len(client.history) + len(client.stale) for client in self._strangers)

    @property
    def by_asyncio(self) -> int:
        """Operations of those who use the client for asyncio."""
        return sum(len(client.history) for client in self._programs)

    def run(self) -> None:
        """Do all of it; raises nothing that is the cluster's fault."""
        began = time.monotonic()
        holders = self._hosts.holders
        turns, refused = len(holders.resource.all_turns()), len(holders.refused)
        # Whatever earlier rounds have left is before that.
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
        """Whether all doors are open."""
        strangers = all(client.done_at > moment for client in self._strangers)
        return strangers and self._served_since(moment)

    def _make_peace(self, audience: Audience) -> None:
        """All nodes are there, and all clients have their answers."""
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
        """Put these keys at once, whatever they are; gives the revision."""
        value = f"{self._chronicler.name}-{len(self._chronicler.history)}"
        puts = [Request(Kind.PUT, key, f"{value} of {key}") for key in keys]
        self._chronicler.end()  # it may take long, but not for ever
        self._chronicler.write(Transaction(tuple(puts), ()))
        self._chronicler.hang_up()
        revision = self._chronicler.history[-1].revision
        assert revision is not None, "no answer in peace"
        return revision

    def _end_clients(self) -> None:
        """Wait until each knows what became of its last request, or has given up."""
        everybody: list[Client | Service] = [*self._clients, *self._strangers, *self._services]
        for each in everybody:
            each.end()
        for each in everybody:
            each.join()

    def _judge(self, audience: Audience) -> None:
        """Look at every key once more, and then at everything."""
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
        """Take in what etcd's clients did; gives what they read of nodes as they were."""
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
        """Read these through one node, as one client more."""
        line = Line(host, PATIENCE_SECONDS)
        read, entries = [], {}
        for key in keys:
            began = time.monotonic()
            reply = line.ask("GET", f"/kv/{key}", b"", {"Accept": "application/json"})
            assert reply.fate is Fate.DECIDED, f"{host.node_id} does not say what {key} is: {reply}"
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
    """What a node holds or says too much of."""
    if host.has_exited or host.process is None:  # a fault that could not strike has left it so
        return [f"{host.node_id} has ended by itself"]
    memory_bytes, open_files = host.memory_bytes(), host.open_files()
    excesses = []
    if memory_bytes > MEMORY_BYTES_MAX:
        excesses.append(f"{host.node_id} takes {memory_bytes >> 20} MiB of memory")
    if open_files > OPEN_FILES_MAX:
        excesses.append(f"{host.node_id} has {open_files} files open")
    if "Traceback" in host.log_path.read_text():
        excesses.append(f"{host.node_id} has logged a traceback")
    return excesses
