"""Runs jobs in the Go program ``heavy_client``, and collects its reports."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from tests.support.priority import prioritize
from tests.support.programs.golang import build_program

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.soak.heavy.cluster import HeavyHosts
    from tests.soak.hosts import Host

SOURCE = Path(__file__).with_name("heavy_client")
APIS = ("grpc", "json", "http")
JOB_TIMEOUT_SECONDS = 300.0  # longer than the program's own timeouts


class Record(NamedTuple):
    """A value that was written, listed or delivered to a watcher. Only a put has an ``error``."""

    key: str
    size: int
    checksum: int
    revision: int = 0
    error: str = ""


class Report(NamedTuple):
    """The result of a job, or one event of a watch. ``time`` is when it arrived here."""

    time: float
    node: str
    records: Sequence[Record] = ()
    error: str = ""


class Job:
    """The reports of one job so far."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.reports: list[Report] = []
        self.has_reported = threading.Event()

    def result(self) -> Report:
        """Wait for the first report."""
        assert self.has_reported.wait(JOB_TIMEOUT_SECONDS), f"{self.name} did not finish"
        return self.reports[0]


class HeavyClient:
    """One run of the program, as a context. Its exit closes all connections and watches."""

    def __init__(self, hosts: HeavyHosts, credentials: Sequence[Path] = ()) -> None:
        self.operations = 0
        self.bytes = 0
        self._addresses = {host: f"{host.host}:{host.http_port}" for host in hosts.all}
        self._names = {address: host.node_id for host, address in self._addresses.items()}
        self._jobs: list[Job] = []
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            [build_program(SOURCE), *(credentials or hosts.credentials)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        )
        prioritize(self._process.pid)  # a client that is not scheduled would not be healthy
        self._reader = threading.Thread(target=self._read_reports, daemon=True)
        self._reader.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._reader.join()
        with self._process:
            assert self._process.wait() == 0, "the Go client crashed"

    def start(self, kind: str, api: str, nodes: Sequence[Host], **fields: object) -> Job:
        """Start a job; ``main.go`` lists the kinds and the fields. Any thread may call this."""
        assert self._process.stdin is not None
        job = Job(f"{kind} ({api}, {nodes[0].node_id})")
        fields |= {"kind": kind, "api": api, "nodes": [self._addresses[node] for node in nodes]}
        with self._lock:
            self._jobs.append(job)
            self._process.stdin.write(json.dumps({"id": len(self._jobs) - 1, **fields}).encode())
            self._process.stdin.flush()
        return job

    def _read_reports(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            now, fields = time.monotonic(), json.loads(line)
            records = [Record(**each) for each in fields.get("records", ())]
            job = self._jobs[fields["id"]]
            job.reports.append(Report(now, self._names[fields["node"]], records, fields["error"]))
            job.has_reported.set()
            self.operations += len(records)
            self.bytes += sum(record.size for record in records)
