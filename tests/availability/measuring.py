"""Observes the applications, each node's readiness and ``doctor`` during one fault."""

from __future__ import annotations

import base64
import http.client
import json
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

from tests.availability import application
from tests.availability.cases import Fault
from tests.availability.deployment import Deployment
from tests.availability.injection import Injection
from tests.availability.outcomes import (
    FALSELY_READY,
    FALSELY_UNREADY,
    Outcome,
    longest_gap,
    longest_run,
    names_a_path,
)
from tests.support.cluster.processes import ServerProcess
from tests.support.programs.golang import build_program
from tests.support.waiting import eventually

ETCD_APPLICATION = Path(__file__).with_name("etcd_application")
PROBE_PERIOD_SECONDS, PROBE_TIMEOUT_SECONDS = 0.5, 1.4
HEALTHY_SAMPLES = 3
RECOVERY_SECONDS = 40
# These checks can warn without a broken path.
UNRELATED_CHECKS = {
    "tls",
    "services",
    "backups",
    "disk_latency",
    "disk_space",
    "overload",
    "round_trips",
    "far_leader",
}


class Sample(NamedTuple):
    """Whether a node was ready, and whether it then served a write."""

    time: float
    is_ready: bool
    serves: bool


class Probe:
    """Samples one node from the router. Its writes are the changes that all streams wait for."""

    def __init__(self, node: ServerProcess, *, is_etcd: bool) -> None:
        self.node, self._is_etcd = node, is_etcd
        self.samples: list[Sample] = []
        self._connection = node.connection(PROBE_TIMEOUT_SECONDS)
        threading.Thread(target=self._run, daemon=True).start()

    def _run(self) -> None:
        key = application.WATCHED + self.node.node_id
        while True:
            # All probes write at the same time, or `sync` would keep waiting for a quiet moment.
            time.sleep(-time.monotonic() % PROBE_PERIOD_SECONDS)
            now = time.monotonic()
            if self._is_etcd:  # its readiness is not under test
                body = json.dumps({"key": _base64(key)})
                is_ready = serves = self._succeeds("POST", "/v3/kv/put", body)
            else:
                is_ready = self._succeeds("GET", "/readyz")
                serves = self._succeeds("PUT", f"/kv/{key}", str(now))
            self.samples.append(Sample(now, is_ready, serves))

    def _succeeds(self, method: str, path: str, body: str | None = None) -> bool:
        headers = {"Authorization": f"Bearer {self.node.token}"} if self.node.token else {}
        try:
            self._connection.request(method, path, body, headers)
            response = self._connection.getresponse()
            response.read()
        except OSError, http.client.HTTPException:
            self._connection.close()
            return False
        return response.status == http.client.OK

    def is_healthy(self, since: float) -> bool:
        """Return whether the last few samples are good, and were taken after this time."""
        last = self.samples[-HEALTHY_SAMPLES:]
        return sum(s.time > since and s.is_ready and s.serves for s in last) == HEALTHY_SAMPLES

    def wrong_readiness(self, began: float, ended: float) -> dict[str, float]:
        """Return for how long the readiness was wrong, in each direction."""
        samples = [each for each in self.samples if began < each.time < ended]
        wrong = {
            FALSELY_READY: ((s.time, s.is_ready and not s.serves) for s in samples),
            FALSELY_UNREADY: ((s.time, s.serves and not s.is_ready) for s in samples),
        }
        return {f"{kind}/{self.node.node_id}": longest_run(each) for kind, each in wrong.items()}


class Applications:
    """The clients of one case. Half of them start on the victim, and half on its counterpart."""

    def __init__(self, deployment: Deployment, injection: Injection) -> None:
        self._deployment = deployment
        self._starts = {"victim": injection.victim, "counterpart": injection.counterpart}
        self._prefix = uuid.uuid4().hex[:8]  # the previous case's locks have not expired yet
        if deployment.is_etcd:
            kinds = ["put/go", "watch/go"]
        else:
            pairs = product(application.ACTIVITIES, ("blocking", "asyncio"))
            kinds = [*(f"{activity[0]}/{client}" for activity, client in pairs), "sync"]
        names = map("/".join, product(kinds, self._starts))
        self.successes: dict[str, list[float]] = {name: [] for name in names}
        self.errors: dict[str, str] = {}

    @contextmanager
    def running(self) -> Iterator[None]:
        """Start the clients, wait until all work, and kill them after the block."""
        with ExitStack() as stack:
            for process in self._start():
                stack.callback(process.wait)
                stack.callback(process.kill)
                threading.Thread(target=self._read, args=(process,), daemon=True).start()
            eventually("all clients work", lambda: all(self.successes.values()))
            if not self._deployment.is_etcd:
                eventually("all register", lambda: len(self.registrations()) == len(self._starts))
            yield

    def _start(self) -> Iterator[subprocess.Popen[str]]:
        deployment, prefix = self._deployment, self._prefix
        starts = [f"{start}={deployment.endpoints(node)}" for start, node in self._starts.items()]
        if deployment.is_etcd:
            yield deployment.start_client(build_program(ETCD_APPLICATION), prefix, *starts)
            return
        yield deployment.start_client(sys.executable, application.__file__, prefix, *starts)
        for start, node in self._starts.items():
            delivery = f"--to=data/{start}.json", "--", "echo", f"sync/{start}"
            yield deployment.start_subcommand(node, "sync", application.WATCHED, *delivery)
            yield deployment.start_subcommand(node, "register", prefix, f"{start}:80")

    def _read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            name, _, error = line.strip().partition(" ")
            if name not in self.successes:
                continue  # a message of a subcommand
            if error:
                self.errors.setdefault(name, error)
            else:
                self.successes[name].append(time.monotonic())

    def registrations(self) -> set[tuple[str, str]]:
        """Return the name and the create revision of the key of each ``register``."""
        prefix = f"services/{self._prefix}"
        body = json.dumps({"key": _base64(f"{prefix}/"), "range_end": _base64(f"{prefix}0")})

        def read() -> dict[str, Any] | None:
            leader = self._deployment.cluster.leader()
            status, _, response = leader.request("POST", "/v3/kv/range", body.encode())
            return json.loads(response) if status == http.client.OK else None

        entries = eventually("the leader responds", read).get("kvs", ())
        return {(base64.b64decode(e["key"]).decode(), e["create_revision"]) for e in entries}


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Observer:
    """Runs one fault after another on the same cluster."""

    def __init__(self, deployment: Deployment) -> None:
        self._deployment = deployment
        deployment.cluster.start()
        self._probes = [Probe(node, is_etcd=deployment.is_etcd) for node in deployment.nodes]
        self._wait_until_healthy()

    def _wait_until_healthy(self) -> None:
        now = time.monotonic()
        eventually(
            "all nodes are ready and serve",
            lambda: all(probe.is_healthy(since=now) for probe in self._probes),
            RECOVERY_SECONDS,
        )

    def measure(self, fault: Fault, seconds: float) -> Outcome:
        """Keep a fault up for this long, and until ``doctor`` has finished. Then heal it."""
        deployment = self._deployment
        injection = Injection(deployment, fault)
        applications = Applications(deployment, injection)
        with applications.running():
            registered = applications.registrations()
            context = (
                f"at {time.strftime('%X')}, victim {injection.victim.node_id}, "
                f"counterpart {injection.counterpart.node_id}, "
                f"leader {deployment.cluster.leader().node_id}, in {deployment.directory.name}"
            )
            with injection.active():
                began = time.monotonic()
                ended = began + seconds
                time.sleep(seconds / 2)
                errors = self._check_doctor(injection)
                time.sleep(max(0, ended - time.monotonic()))
            errors += [f"{name}: {error}" for name, error in applications.errors.copy().items()]
            lost = registered - applications.registrations()
            errors += [f"register: {key} expired" for key, _ in lost]
        times = {n: longest_gap(each, began, ended) for n, each in applications.successes.items()}
        for probe in () if deployment.is_etcd else self._probes:
            times |= probe.wrong_readiness(began, ended)
        return Outcome(times, errors + self._recover(), context)

    def _check_doctor(self, injection: Injection) -> list[str]:
        paths = injection.broken_paths()
        if self._deployment.is_etcd or not paths:
            return []
        doctor = self._deployment.start_subcommand(injection.counterpart, "doctor", "--json")
        output = doctor.communicate()[0]
        with (self._deployment.directory / "doctor.log").open("a") as log:
            log.write(output)
        for node in self._deployment.nodes:  # an address names a member too
            output = output.replace(node.host, node.node_id)
        findings = [
            each
            for each in json.loads(output or "{}").get("findings", ())
            if each["result"] in {"warn", "fail"} and each["check"] not in UNRELATED_CHECKS
        ]
        if names_a_path(findings, paths):
            return []
        return [f"doctor: no finding names {paths}: {[each['message'] for each in findings]}"]

    def _recover(self) -> list[str]:
        """Wait until the cluster is healthy. If that needs a restart, return an error."""
        try:
            self._wait_until_healthy()
        except AssertionError as error:
            self._deployment.cluster.kill_all()
            self._deployment.cluster.start()
            self._wait_until_healthy()
            return [f"after the fault: {error}"]
        return []
