"""Records the cluster's state at random revisions, and compares restores of its archive with it."""

from __future__ import annotations

import random
import shutil
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from anchor.client import Client, ClientError
from anchor.fsm import KEY_PREFIX, decode_value
from anchor.storage import DataDirectory
from anchor.storage.state.view import StateView
from tests.soak.hosts import HANG_TIMEOUT_SECONDS, Hosts
from tests.support.cli.processes import run
from tests.support.waiting import eventually

SAMPLE_SECONDS = 2.0  # the mean time between two samples
MAX_REVISIONS_BACK = 50  # The current revision would always be the last of a log entry.

State = dict[bytes, tuple[bytes, int, int, int, bool]]
"""Each key's value, version, create and mod revisions, and whether it expires."""


def archive_flags(directory: Path) -> tuple[str, ...]:
    """Create an archive directory, and return the flags that keep all its points restorable."""
    (location := directory / "archive").mkdir()
    schedule = "--backup-every", "1m", "--backup-keep", "1000"
    return "--backup-to", str(location), "--backup-continuous", *schedule


class RestoreCheck:
    """Keeps a uniform sample of at most ``points`` states of hosts that have ``archive_flags``."""

    def __init__(self, hosts: Hosts, points: int, seed: str) -> None:
        self.states: list[tuple[int, State]] = []
        self._hosts = hosts
        self._points = points
        self._rng = random.Random(seed)
        self._samples = 0
        self._await_archive()
        with self._client() as client:
            self._first_revision = client.keys(limit=1).revision

    @contextmanager
    def sampling(self) -> Iterator[None]:
        """Take samples while the block runs."""
        stop = threading.Event()

        def sample_repeatedly() -> None:
            while not stop.wait(self._rng.uniform(0, 2 * SAMPLE_SECONDS)):
                with suppress(ClientError):  # Faults are being injected.
                    self._sample()

        thread = threading.Thread(target=sample_repeatedly)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def failures(self) -> list[str]:
        """Restore each sampled revision, and describe those that differ. The cluster must be up."""
        self._await_archive()
        found = (self._compare(revision, state) for revision, state in self.states)
        return [*filter(None, found)] if self.states else ["no state was sampled"]

    def _client(self, timeout: float = HANG_TIMEOUT_SECONDS) -> Client:
        endpoints = [f"{host.host}:{host.http_port}" for host in self._hosts.all]
        return Client(endpoints, timeout=timeout)

    def _sample(self) -> None:
        slot = self._rng.randint(0, self._samples)  # reservoir sampling
        if slot < self._points:
            with self._client(timeout=5) as client:
                revision = client.keys(limit=1).revision - self._rng.randrange(MAX_REVISIONS_BACK)
                revision = max(revision, self._first_revision)
                state = {
                    each.key: (*_fields_of(each), each.expires)
                    for each in client.items(revision=revision)
                }
            if len(self.states) == self._points:
                del self.states[slot]
            self.states.append((revision, state))
        self._samples += 1

    def _await_archive(self) -> None:
        with self._client() as client:
            revision = client.keys(limit=1).revision

        def is_archived() -> bool:
            archives = [(host.status() or {}).get("archive") or {} for host in self._hosts.all]
            return any(
                not each.get("waiting_for") and (each.get("revision") or 0) >= revision
                for each in archives
            )

        eventually(f"revision {revision} is archived", is_archived, HANG_TIMEOUT_SECONDS)

    def _compare(self, revision: int, expected: State) -> str | None:
        archive, target = self._hosts.directory / "archive", self._hosts.directory / "restored"
        node = "--id", "restored", "--dir", str(target)
        result = run("snapshot", "restore", str(archive), "--to", str(revision), *node)
        if result.returncode:
            return f"revision {revision} cannot be restored: {result.stderr.decode().strip()}"
        actual = _stored_state(target)
        shutil.rmtree(target)
        if actual == expected:
            return None
        keys = sorted(key for key in actual | expected if actual.get(key) != expected.get(key))
        return f"the restore of revision {revision} differs in {len(keys)} keys: {keys[:5]}"


def _fields_of(entry):
    return entry.value, entry.version, entry.create_revision, entry.mod_revision


def _stored_state(path: Path) -> State:
    with (
        closing(DataDirectory.open(path, "restored")) as directory,
        closing(StateView(directory.state)) as view,
    ):
        entries = {key[1:]: decode_value(record) for key, record in view.iterate(KEY_PREFIX)}
    return {key: (*_fields_of(each), each.expiry is not None) for key, each in entries.items()}
