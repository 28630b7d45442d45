"""One service in virtual time: real registrations, a store in memory, and what really happened.

The registrations' rounds, the agent's reaction to an exit, an operator's actions and the readers
are the product's. The servers, their checks and their supervisors are simulated.
"""

from __future__ import annotations

import copy
import itertools
import json
import math
import random
from collections import Counter
from contextlib import ExitStack, suppress
from types import SimpleNamespace
from unittest import mock

from anchor.agent.discovery import agent
from anchor.agent.discovery.maintenance import InstanceControl
from anchor.agent.runner.checks import FALL, RISE, Health
from anchor.agent.runner.supervisor import Signal
from anchor.client import NoLeader, Refused, internal
from anchor.client.discovery import handles, manager
from anchor.client.http.connections import Response
from anchor.client.sync_io import run_sync
from anchor.conventions.instance_states import LOST, REPLACED, states_of, verdict_of
from anchor.conventions.replacements import event_of, find_replaced

ROOT = b"services/"
STEP_SECONDS, TTL_SECONDS, RESTART_SECONDS = 2, 10, 6
GOOD, CANNOT_START, USAGE, CRASHES, HANGS = "good", "cannot start", "usage", "crashes", "hangs"


def ignore(*_):
    pass


class Store:
    """Keys, sessions and history. While it has no leader, requests fail and nothing expires."""

    def __init__(self):
        self.now, self.revision, self.leaderless_until = 0.0, 0, 0.0
        self.keys, self.sessions, self.events = {}, {}, []
        self._numbers = itertools.count(1)

    def write(self, key, value=None, session="", expires_at=math.inf, kind="delete"):
        if value is None and key not in self.keys:
            return
        if value is None or key not in self.keys:
            event = event_of(key, kind if value is None else "put", self.now)
            self.events += [event] if event else []
        self.keys.pop(key, None)
        if value is not None:
            self.keys[key] = SimpleNamespace(
                value=value, mod_revision=self.revision, session=session, expires_at=expires_at
            )

    def expire(self):
        if self.now <= self.leaderless_until:
            self.sessions = dict.fromkeys(self.sessions, self.now + TTL_SECONDS)
        self.sessions = {name: end for name, end in self.sessions.items() if end > self.now}
        for key, each in list(self.keys.items()):
            if each.expires_at <= self.now or (each.session and each.session not in self.sessions):
                self.revision += 1
                self.write(key, kind="expire")

    def backup(self):
        return copy.deepcopy((self.keys, self.sessions, self.events))

    def restore(self, backup):
        self.keys, self.sessions, self.events = copy.deepcopy(backup)
        self.revision += 1000
        self.leaderless_until = self.now + STEP_SECONDS

    def _require(self, session=""):
        if self.now < self.leaderless_until:
            raise NoLeader("no leader")
        if session and session not in self.sessions:
            raise Refused("session_unknown", "", 404)

    async def open_session(self, *_):
        self._require()
        name = f"{next(self._numbers):016x}"
        self.sessions[name] = self.now + TTL_SECONDS

        async def renew(_budget):
            self._require(name)
            self.sessions[name] = self.now + TTL_SECONDS
            return [e.mod_revision for _, e in sorted(self.keys.items()) if e.session == name]

        return SimpleNamespace(id=name, renew=renew)

    def txn(self, conditions=(), then=(), otherwise=(), **_):
        """As ``Client.txn``."""
        self._require(next((each["session"] for each in then if "session" in each), ""))
        revisions = {key.decode(): each.mod_revision for key, each in self.keys.items()}
        succeeded = all(revisions.get(e["key"], 0) == e["mod_revision"]["="] for e in conditions)
        self.revision += succeeded and any("get" not in each for each in then)
        results = []
        for each in then if succeeded else otherwise:
            key = (each.get("get") or each.get("put") or each["delete"]).encode()
            if "get" in each:
                results.append(SimpleNamespace(key=key, entry=self.keys.get(key)))
            elif "put" in each:
                ends = self.now + float(each.get("ttl", "infs")[:-1])
                self.write(key, each["value"].encode(), each.get("session", ""), ends)
            else:
                self.write(key)
        return SimpleNamespace(succeeded=succeeded, results=results)

    async def call(self, request, _budget):
        body = json.loads(request.body)
        outcome = self.txn(body.get("if", ()), body["then"], body.get("else", ()))
        results = [
            {"get": each.key.decode(), "value": None} | _fields(each.entry)
            for each in outcome.results
        ]
        fields = {"succeeded": outcome.succeeded, "revision": self.revision, "results": results}
        return Response(200, {}, json.dumps(fields).encode())


def _fields(entry):
    if entry is None:
        return {}
    ends = {"session": entry.session}
    return {"value": entry.value.decode(), "mod_revision": entry.mod_revision, "ends": ends}


def _outcome_of(response):
    return SimpleNamespace(**json.loads(response.body))


class Registration(handles.BaseRegistration):
    """Runs a round only in ``run_round``."""

    def __init__(self, store, address):
        super().__init__("web", address, None, TTL_SECONDS, ROOT.decode(), False, ignore)
        runtime = SimpleNamespace(notify=ignore)
        self._manager = manager.RegistrationManager(store, runtime, TTL_SECONDS)
        self._manager.add(self._state)

    def run_round(self):
        with suppress(NoLeader):
            run_sync(self._manager._round())

    def close(self, reason):
        self._release(reason)
        self.run_round()


class Host:
    """A supervised ``register`` and its server. ``broken_since`` is the truth."""

    def __init__(self, world, *, has_check, is_old):
        self.world, self.has_check, self.is_old = world, has_check, is_old
        self.address, self.release, self.agent = world.new_address(), GOOD, None
        self.started_at = self.ready_at = self.restart_at = self.broken_since = math.inf
        self.is_hung = self.is_in_maintenance = False

    @property
    def is_serving(self):
        return bool(self.agent) and self.world.now >= self.ready_at and not self.is_hung

    @property
    def key(self):
        return ROOT + b"web/" + self.address.replace(":", "-").encode()

    def start(self, release):
        world, self.release = self.world, release
        self.started_at, self.restart_at, self.is_hung = world.now, math.inf, False
        self.ready_at = world.now + world.rng.uniform(0, 45) if release == GOOD else math.inf
        reporter = SimpleNamespace(info=ignore)
        self.agent = agent.RegistrationAgent(
            open_registration=None, command=None, check="tcp" * self.has_check,
            health=Health(RISE, FALL), drain_seconds=0, reporter=reporter,
        )  # fmt: skip
        self.agent._registration = registration = Registration(world.store, self.address)
        self.agent._opened.set()
        self.agent._next_event = ignore
        if self.is_old:
            registration._state.starting_until = -math.inf
        if release != GOOD:
            self._break()
        if release == CANNOT_START:
            if not self.is_old:
                self.agent._leave("cannot start", is_crash=True)
            self._end()
            return
        if not self.has_check:
            self.ready_at = min(self.ready_at, world.now) if release == GOOD else math.inf
            registration.set_healthy(True)
        registration.run_round()
        if release in {USAGE, CRASHES}:
            self.exit(0 if release == USAGE else 1)

    def exit(self, code):
        self._break()
        if self.is_old:
            self.agent._leave("it exited", is_crash=code != 0)
        else:
            self.agent._leave_after_exit(code, self.world.now - self.started_at)
        self._end()

    def stop(self):
        """Stop the unit. Its signal may reach the server first, which then exits with 0."""
        if self.agent:
            if self.world.rng.random() < 0.5 and not self.is_old:
                self.agent._next_event = lambda _: Signal(15, False, 0)
                self.agent._leave_after_exit(0, self.world.now - self.started_at)
            else:
                self.agent._leave("stopped by SIGTERM")
            self.broken_since = math.inf
        self.agent, self.restart_at = None, math.inf

    def lose_power(self):
        self._break()
        self.agent, self.restart_at = None, math.inf

    def hang(self):
        self._break()
        self.is_hung = True

    def _break(self):
        self.broken_since = min(self.broken_since, self.world.now)

    def _end(self):
        self.agent, self.restart_at = None, self.world.now + RESTART_SECONDS

    def step(self):
        if self.world.now >= self.restart_at:
            self.start(self.release)
        if not self.agent:
            return
        health, registration = self.agent.health, self.agent._registration
        if self.has_check:
            health.record(is_success=self.is_serving)
            if health.is_healthy:
                registration.set_healthy(True)
            elif not registration._state.desired.message:
                internal.set_failing(registration, "unhealthy", "refused")
        registration.run_round()
        if self.is_serving:
            self.broken_since = math.inf


class World(ExitStack):
    """The store and the hosts. ``old_share`` of them follow the rules of 0.12.0."""

    def __init__(self, seed, old_share):
        super().__init__()
        self.rng, self.store = random.Random(seed), Store()
        self._ports, self._read = itertools.count(1), (None, None)
        for module in (agent, handles, manager):
            self.enter_context(mock.patch.object(module, "clock", self._clock))
        self.enter_context(mock.patch.object(manager, "open_session", self.store.open_session))
        self.enter_context(mock.patch.object(manager, "outcome_of", _outcome_of))
        has_check = self.rng.random() < 0.7
        self.hosts = [
            Host(self, has_check=has_check, is_old=self.rng.random() < old_share)
            for _ in range(self.rng.randint(1, 4))
        ]

    @property
    def now(self):
        return self.store.now

    def _clock(self):
        return self.now

    def new_address(self):
        return f"host:{next(self._ports)}"

    def step(self):
        self.store.now += STEP_SECONDS
        self.store.expire()
        for host in self.hosts:
            host.step()

    def control(self, key):
        return InstanceControl(self.store, ROOT, key)

    def states(self):
        """Return each instance's state, by key."""
        if self._read[0] != self.store.revision:
            found = states_of({key: each.value for key, each in self.store.keys.items()}, ROOT)
            states = {each.key: each.state for each in found}
            if LOST in states.values():
                down = [each for each in found if each.key not in self.store.keys]
                states |= dict.fromkeys(find_replaced(down, self.store.events), REPLACED)
            self._read = self.store.revision, states
        return self._read[1]

    def verdict(self):
        return verdict_of(Counter(self.states().values()))
