"""What one seed does: rounds of writes and reads, then a crash with ``recover``, and a restore.

The seed decides the requests. When a lease expires, and how far background work has come, depends
on real time, so a failure may need several runs of its seed.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

from tests.random_states import writes
from tests.random_states.arguments import BUSY_KEYS, NARROW_PREFIXES, NARROW_USER, Arguments
from tests.random_states.client import RPCS, Client
from tests.random_states.probe import Counters
from tests.random_states.reads import all_reads, catch_up
from tests.random_states.thresholds import MAX_RECORDS_PER_STEP
from tests.support.cluster.processes import (
    RESPONSE_SECONDS,
    ROOT,
    Cluster,
    NodeProcess,
    bootstrap_single_node,
    command,
)
from tests.support.waiting import eventually

OMITTED = {
    # These need other members, a witness or an archive.
    *("POST /members", "POST /members/{member_id}/promote", "POST /join", "POST /remove"),
    *("member_add", "member_remove", "member_update", "member_promote"),
    *("POST /leader", "move_leader", "POST /backup/confirm"),
    *("PUT /witness", "DELETE /witness", "POST /witness/reset"),
    # These do not depend on the keys, the leases or the history.
    *("POST /syntax", "POST /bench", "authenticate", "user_change_password", "auth_disable"),
    "POST /logout",
    # These also need TLS.
    *("PUT /issuers/{name}", "DELETE /issuers/{name}", "DELETE /users/{name}/block"),
}
"""Every other route and RPC must succeed at least once for each seed."""

# The reads with the most combinations of arguments. Some follow each write.
_FREQUENT = (
    *("GET /kv/{key}", "GET /kv", "range", "txn") * 3,
    *("GET /history", "GET /diff", "GET /watch", "watch", "GET /locks", "GET /sessions"),
)
_MAX_DRAWS = 50  # of arguments, until the node accepts a read


def run(seed: int, directory: Path, rounds: int) -> int:
    """Run one seed, and return the number of successful requests. Raises AssertionError."""
    draw = Arguments(seed)
    flags = f"--snapshot-entries={draw.pick(100, 10_000)}"
    with Cluster(directory, 1, flags) as cluster, Client(cluster.nodes[0]) as client:
        try:
            Scenario(cluster.nodes[0], client, draw).run(rounds)
        except Exception as error:
            error.add_note("\n".join(("The last requests:", *client.recent)))
            error.add_note(
                f"To repeat: python -m tests.random_states --seed {seed} --rounds {rounds}"
            )
            raise
        return client.successes.total()


class Scenario:
    """Starts a single node with authorization, and takes it through the steps of one seed."""

    def __init__(self, node: NodeProcess, client: Client, draw: Arguments) -> None:
        self._node, self._client, self._draw = node, client, draw
        counters_path = node.directory.with_name("counters")
        self._counters = Counters.open(counters_path)
        self._program = [sys.executable, "-m", "tests.random_states.probe", str(counters_path)]
        bootstrap_single_node(node)
        self._start()
        self._narrow_token = self._enable_authorization()
        paths = json.loads(client.http("GET /openapi.json"))["paths"]
        self._routes = {
            f"{method.upper()} {path}": description
            for path, methods in paths.items()
            for method, description in methods.items()
        }
        self._reads = all_reads(self._routes)

    def run(self, rounds: int) -> None:
        """Run all steps. Every third round starts with a crash, which empties the caches."""
        self._write((writes.queue_many_waiters,))
        for number in range(1, rounds + 1):
            if number % 3 == 0:
                self._crash()
                self._start()
            self._write(writes.WRITES if number % 2 else writes.WRITES + writes.CLEANUPS)
            self._read_everything()
        revision = self._draw.revisions[-1]
        for _ in range(2):
            writes.lengthen_history(self._client, self._draw)
        self._watch_quiet_key(revision)  # first, because cached records are not counted
        self._read_busy_keys(revision)
        self._recover_and_restore()
        self._check_coverage()

    def _start(self) -> None:
        def is_leader() -> bool:
            self._client.check_node()
            return (self._node.status() or {}).get("role") == "leader"

        flags = self._node.command_line()[len(command()) :]
        self._node.start_command([*self._program, *flags], cwd=ROOT)
        eventually("the node leads", is_leader)
        self._client.connect()

    def _crash(self) -> None:
        self._client.check_node()
        self._node.kill_and_wait()

    def _enable_authorization(self) -> str:
        """Make an administrator's token the default, and return that of a narrow user."""
        client, grants = self._client, [{"prefix": prefix} for prefix in NARROW_PREFIXES]
        client.grpc("user_add", {"name": "root", "password": "root"})
        client.grpc("role_add", {"name": "root"})
        client.grpc("user_grant_role", {"user": "root", "role": "root"})
        create_token = partial(client.http, "POST /users/{name}/tokens")
        admin = json.loads(create_token({"admin": True}, name="operator"))
        narrow = json.loads(create_token({"read": grants, "state": True}, name=NARROW_USER))
        assert client.grpc("auth_enable", {})
        self._node.token = admin["token"]
        return narrow["token"]

    def _write(self, steps) -> None:
        """Take the steps in a random order. Reads in between meet unfinished background work."""
        for step in self._draw.sample(steps, len(steps)):
            step(self._client, self._draw)
            self._note_revision()
            for operation in self._draw.sample(_FREQUENT, 3):
                self._read(operation)

    def _note_revision(self) -> None:
        status = json.loads(self._client.http("GET /status"))
        oldest = max(1, status["oldest_revision"])
        known = {oldest, *self._draw.revisions, status["revision"]}
        self._draw.revisions = sorted(revision for revision in known if revision >= oldest)

    def _read(self, operation: str) -> None:
        """Send a read until it is accepted. Rejections do not affect the arguments of others."""
        draw = self._draw.fork()
        for _ in range(_MAX_DRAWS):
            token = draw.pick("", "", self._narrow_token)
            if self._reads[operation](self._client, draw, token) is not None:
                return

    def _read_everything(self) -> None:
        writes.hold_lock(self._client, self._draw)  # Some reads need a lock that is held.
        self._note_revision()
        for operation in self._reads:
            self._read(operation)

    def _read_busy_keys(self, revision: int) -> None:
        """Read at a revision long before a key's next change, which random reads rarely do."""
        for key in BUSY_KEYS:
            self._client.http("GET /kv/{key}", key=key, revision=revision)
            assert self._client.http("GET /kv", prefix=key, revision=revision)
            for end in (b"", b"\0"):
                fields = {"key": key, "range_end": end, "revision": revision}
                read, write = {"request_range": fields}, {"request_put": {"key": key}}
                for call in (self._client.grpc, self._client.gateway):
                    assert call("range", fields)
                    assert call("txn", {"success": [read]})
                    assert call("txn", {"success": [write, read]})

    def _watch_quiet_key(self, since: int) -> None:
        """Check that a lagging watch does not read the changes of other keys."""
        client, key = self._client, b"quiet"
        request = {"create_request": {"key": key, "start_revision": since}}
        watches = {
            "http": partial(client.http, "GET /watch", key=key, since=since),
            "grpc": partial(client.grpc, "watch", request),
            "gateway": partial(client.gateway, "watch", request),
        }
        for api, watch in watches.items():
            before = self._counters.history_reads
            assert watch(consume=partial(catch_up, api, client, self._draw, key))
            records = self._counters.history_reads - before
            assert records <= MAX_RECORDS_PER_STEP, f"a quiet watch read {records} history records"

    def _recover_and_restore(self) -> None:
        """Check that each keeps all permanent keys, and gives a state that can be read."""
        node, backup = self._node, self._node.directory.with_name("backup")
        self._write((writes.import_many_keys, writes.write_keys))
        writes.end_large_lease(self._client, self._draw)
        backup.write_bytes(self._client.http("GET /snapshot"))
        expected = self._export()
        self._crash()
        self._run_subcommand("recover", f"--members={node.node_id}={node.address}", "--yes")
        self._check_new_cluster(expected)
        shutil.rmtree(node.directory)
        ports = f"--port={node.port}", f"--http-port={node.http_port}"
        identity = f"--id={node.node_id}", f"--host={node.host}", *ports
        self._run_subcommand("snapshot", "restore", str(backup), *identity)
        self._check_new_cluster(expected)

    def _run_subcommand(self, *arguments: str) -> None:
        result = subprocess.run(
            [*self._program, *arguments, f"--dir={self._node.directory}"],
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=RESPONSE_SECONDS,
            check=False,
        )
        assert result.returncode == 0, f"{arguments[0]} has failed: {result.stderr}"

    def _check_new_cluster(self, expected: bytes) -> None:
        self._start()
        assert self._export() == expected, "the new cluster has other keys"
        self._read_everything()
        self._crash()

    def _export(self) -> bytes:
        exported = self._client.http("GET /kv", headers={"Accept": "application/x-ndjson"})
        assert exported is not None
        return exported

    def _check_coverage(self) -> None:
        missing = {*self._routes, *RPCS, *self._reads} - OMITTED - set(self._client.successes)
        assert not missing, (
            f"{sorted(missing)} never succeeded; see reads.py, writes.py and OMITTED"
        )
        for name, _ in Counters._fields_:
            assert getattr(self._counters, name), f"the storage has seen no {name}"
