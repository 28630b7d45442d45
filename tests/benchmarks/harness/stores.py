"""The stores under test, anchor and etcd: how to start each one and send it requests."""

from __future__ import annotations

import base64
import http.client
import json
import random
import shutil
import signal
import ssl
import string
import subprocess
from typing import TYPE_CHECKING, Any, Protocol

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from tests.benchmarks.harness.cases import KEYS, SMALL_BYTES
from tests.cluster.processes import Cluster, NodeProcess
from tests.debian import NotFoundError, unpack_packages
from tests.ports import free_ports
from tests.security.pki import create_pki
from tests.waiting import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

VALUE = "v" * SMALL_BYTES
_VARIETY = 1 << 17  # larger values are slices of this many random letters
_LETTERS = "".join(random.Random(7).choices(string.ascii_letters + string.digits, k=_VARIETY))
"""Identical values would compress to almost nothing on disk."""

_LUA_HEAD = """
function init(args) math.randomseed(os.time() + tonumber(tostring({}):sub(8, 14), 16) % 100000) end
"""
_LUA_RANDOM_KEY = """
local function next_key() return string.format("key%%06d", math.random(0, %d)) end
"""
_LUA_REQUEST = """
function request()
  if %(writes)s then return write(next_key()) end
  return read(next_key())
end
"""
_WRITES = {"write": "true", "mixed": "math.random(10) == 1"}
_LUA_VALUE = """
local letters = "%s"
local function value()
  local start = math.random(#letters - %d)
  return letters:sub(start + 1, start + %d)
end
"""


class Store(Protocol):
    """A three-node cluster under test."""

    name: str

    def add_latency(self, round_trip_ms: int, link_to: Callable[[int], int]) -> None:
        """Route peer traffic through the relays that ``link_to`` starts. Call before ``start``."""

    def start(self) -> None:
        """Start the cluster and wait until it serves."""

    def stop(self) -> None:
        """Kill all nodes."""

    def urls(self) -> list[str]:
        """Return the client URLs, the leader's first."""

    def node_processes(self) -> list[int]:
        """Return the PID of each node."""

    def script(self, kind: str, value_bytes: int = SMALL_BYTES, keys: int = KEYS) -> str:
        """Return the wrk script for the ``kind`` of a ``cases.Case``."""

    def load(self, first: int, count: int) -> None:
        """Write ``count`` keys, numbered from ``first``, as fast as possible."""

    def kill_leader(self) -> None:
        """Send SIGKILL to the leader."""

    def stop_leader(self) -> None:
        """Stop the leader gracefully, as for an upgrade."""

    def restart_stopped(self) -> None:
        """Start the stopped nodes and wait until the cluster is healthy."""


class Anchor:
    """A three-node anchor cluster."""

    def __init__(self, directory: Path, name: str = "anchor", sources: Path | None = None) -> None:
        """Prepare the cluster. ``sources`` selects another version."""
        self.name = name
        self._cluster = Cluster(directory, 3, sources=sources)
        for node in self._cluster.nodes:
            node.directory.parent.mkdir(parents=True, exist_ok=True)

    def enable_tls(self, directory: Path) -> Anchor:
        """Enable TLS and token authentication, with certificates created in ``directory``."""
        nodes = self._cluster.nodes
        create_pki(directory, *(node.node_id for node in nodes))
        trust = ssl.create_default_context(cafile=directory / CA_FILE)
        for node in nodes:
            node.tls_context = trust
            node.token = (directory / ADMIN_TOKEN_FILE).read_text().strip()
            node._flags += (f"--secure={directory / node.node_id}",)
        return self

    def add_latency(self, round_trip_ms: int, link_to: Callable[[int], int]) -> None:
        """Make each node advertise the address of its relay."""
        timeout = f"--election-timeout={max(1000, 5 * round_trip_ms)}ms"
        for node in self._cluster.nodes:
            node._flags += (f"--advertise={node.host}:{link_to(node.port)}", timeout)

    def start(self) -> None:
        """Start three nodes."""
        self._cluster.start()

    def stop(self) -> None:
        """Stop them."""
        self._cluster.kill_all()

    def urls(self) -> list[str]:
        """Return the client URLs, the leader's first."""
        leader = self._cluster.leader()
        running = [node for node in self._cluster.nodes if node.process is not None]
        return [_url(node) for node in sorted(running, key=lambda node: node is not leader)]

    def node_processes(self) -> list[int]:
        """Return the PID of each node's supervisor, whose child is the main process."""
        return [node.process.pid for node in self._cluster.nodes if node.process]

    def script(self, kind: str, value_bytes: int = SMALL_BYTES, keys: int = KEYS) -> str:
        """Return a wrk script that puts or gets random keys."""
        consistency = kind if kind in {"lease", "stale"} else "linearizable"
        return (
            f"{_LUA_HEAD}{_LUA_RANDOM_KEY % (keys - 1)}"
            f'local token = "{self._cluster.nodes[0].token}"\n'
            f'local headers = {{["X-Consistency"] = "{consistency}"}}\n'
            "local no_headers = nil\n"
            'if token ~= "" then\n'
            '  headers["Authorization"] = "Bearer " .. token\n'
            '  no_headers = {["Authorization"] = "Bearer " .. token}\n'
            "end\n"
            f"{_lua_value(value_bytes)}"
            'local function write(key) return wrk.format("PUT", "/kv/" .. key, no_headers, value())'
            " end\n"
            'local function read(key) return wrk.format("GET", "/kv/" .. key, headers) end\n'
            f"{_LUA_REQUEST % {'writes': _WRITES.get(kind, 'false')}}"
        )

    def load(self, first: int, count: int) -> None:
        """Import the keys in one request."""
        leader = self._cluster.leader()
        connection = leader.connection(timeout=600)
        headers = {"Content-Type": "application/x-ndjson", "Transfer-Encoding": "chunked"}
        if leader.token:
            headers["Authorization"] = f"Bearer {leader.token}"
        connection.request("POST", "/kv", _lines(first, count), headers, encode_chunked=True)
        response = connection.getresponse()
        content = response.read()
        assert response.status == 200, content
        connection.close()

    def kill_leader(self) -> None:
        """Send SIGKILL to the leader."""
        self._cluster.leader().kill()

    def stop_leader(self) -> None:
        """Send SIGTERM to the leader."""
        self._cluster.leader().stop()

    def restart_stopped(self) -> None:
        """Start the stopped nodes and wait until the cluster is healthy."""
        for node in self._cluster.nodes:
            if node.process is None:
                node.start()
        self._cluster.wait_until_healthy()


def _url(node: NodeProcess) -> str:
    return f"{'https' if node.tls_context else 'http'}://127.0.0.1:{node.http_port}"


def _lua_value(value_bytes: int) -> str:
    if value_bytes == SMALL_BYTES:
        return f'local function value() return "{VALUE}" end\n'
    return _LUA_VALUE % (_LETTERS, value_bytes, value_bytes)


def _lines(first: int, count: int) -> Iterator[bytes]:
    for start in range(first, first + count, _IMPORT_LINES):
        numbers = range(start, min(start + _IMPORT_LINES, first + count))
        yield "".join(f'{{"key":"key{n:06}","value":"{VALUE}"}}\n' for n in numbers).encode()


def _request(url: str, method: str, path: str, body: bytes) -> dict[str, Any] | str | None:
    """Return the body of a 200 response, parsed if it is JSON, or None on any failure."""
    connection = http.client.HTTPConnection(url.removeprefix("http://"), timeout=1)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        content = response.read()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()
    if response.status != 200:
        return None
    found: dict[str, Any] | str = json.loads(content) if content[:1] == b"{" else content.decode()
    return found


class Etcd:
    """A three-node etcd cluster, accessed through its JSON gateway."""

    name = "etcd"

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        ports = free_ports(6)
        self._clients, self._peers = ports[:3], ports[3:]
        self._dialed = self._peers  # the ports that members dial
        self._timing: dict[str, str] = {}
        self._processes: dict[int, subprocess.Popen[bytes]] = {}  # by number

    def add_latency(self, round_trip_ms: int, link_to: Callable[[int], int]) -> None:
        """Route peer traffic through relays, with the timeouts that etcd's manual advises."""
        self._dialed = list(map(link_to, self._peers))
        heartbeat_ms = max(100, round_trip_ms)
        self._timing = {
            "heartbeat-interval": str(heartbeat_ms),
            "election-timeout": str(10 * heartbeat_ms),
        }

    @staticmethod
    def program() -> str | None:
        """Return etcd's path, from the PATH or Debian's package, or None."""
        try:
            return shutil.which("etcd") or str(
                unpack_packages("sid", "etcd-server") / "usr/bin/etcd"
            )
        except NotFoundError:
            return None

    def start(self) -> None:
        """Start three nodes."""
        self._directory.mkdir(parents=True, exist_ok=True)
        self.restart_stopped()

    def restart_stopped(self) -> None:
        """Start the nodes that are not running."""
        program = self.program()
        assert program is not None
        members = ",".join(f"n{i}=http://127.0.0.1:{port}" for i, port in enumerate(self._dialed))
        for i in {0, 1, 2} - self._processes.keys():
            ports = self._clients, self._peers, self._dialed
            client, peer, dialed = (f"http://127.0.0.1:{each[i]}" for each in ports)
            flags = {
                "name": f"n{i}",
                "data-dir": str(self._directory / f"n{i}"),
                "listen-client-urls": client,
                "advertise-client-urls": client,
                "listen-peer-urls": peer,
                "initial-advertise-peer-urls": dialed,
                "initial-cluster": members,
                "log-level": "error",
                "quota-backend-bytes": str(8 << 30),
                **self._timing,
            }
            with (self._directory / f"n{i}.log").open("ab") as log:
                self._processes[i] = subprocess.Popen(
                    [program, *(f"--{name}={value}" for name, value in flags.items())],
                    stdout=log,
                    stderr=log,
                )
        eventually("etcd serves", lambda: len(self._statuses()) == 3 and self._find_leader(), 60)

    def stop(self) -> None:
        """Stop them."""
        for process in self._processes.values():
            process.kill()
            process.wait()
        self._processes.clear()

    def node_processes(self) -> list[int]:
        """Return the PID of each node."""
        return [process.pid for process in self._processes.values()]

    def urls(self) -> list[str]:
        """Return the client URLs, the leader's first."""
        leader: int = eventually("etcd has a leader", self._find_leader) - 1
        running = sorted(self._processes, key=lambda i: i != leader)
        return [f"http://127.0.0.1:{self._clients[i]}" for i in running]

    def _statuses(self) -> dict[int, dict[str, Any]]:
        """Return the status of each responding node, by number."""
        found = {}
        for i in self._processes:
            url = f"http://127.0.0.1:{self._clients[i]}"
            status = _request(url, "POST", "/v3/maintenance/status", b"{}")
            if isinstance(status, dict):
                found[i] = status
        return found

    def _find_leader(self) -> int | None:
        """Return the leader's number plus one, so that the result is never falsy."""
        for i, status in self._statuses().items():
            if status.get("leader") and status["leader"] == status["header"]["member_id"]:
                return i + 1
        return None

    def script(self, kind: str, value_bytes: int = SMALL_BYTES, keys: int = KEYS) -> str:
        """Return a wrk script. etcd has no lease reads; its stale reads are serializable."""
        value = base64.b64encode(b"v" * value_bytes).decode()
        return (
            f"{_LUA_HEAD}{_LUA_RANDOM_KEY % (keys - 1)}{_LUA_BASE64}"
            "local function write(key)\n"
            f'  return wrk.format("POST", "/v3/kv/put", nil, \'{{"key":"\' .. b64(key) .. '
            f'\'","value":"{value}"}}\')\nend\n'
            "local function read(key)\n"
            '  return wrk.format("POST", "/v3/kv/range", nil, \'{"key":"\' .. b64(key) .. '
            f'\'","serializable":{"true" if kind == "stale" else "false"}}}\')\nend\n'
            f"{_LUA_REQUEST % {'writes': _WRITES.get(kind, 'false')}}"
        )

    def load(self, first: int, count: int) -> None:
        """Write the keys in sequential transactions of etcd's maximum size."""
        connection = http.client.HTTPConnection(self.urls()[0].removeprefix("http://"))
        value = base64.b64encode(VALUE.encode()).decode()
        for start in range(first, first + count, _TXN_KEYS):
            keys = (b"key%06d" % n for n in range(start, min(start + _TXN_KEYS, first + count)))
            puts = [
                {"requestPut": {"key": base64.b64encode(key).decode(), "value": value}}
                for key in keys
            ]
            connection.request("POST", "/v3/kv/txn", json.dumps({"success": puts}))
            response = connection.getresponse()
            content = response.read()
            assert response.status == 200, content
        connection.close()

    def kill_leader(self) -> None:
        """Send SIGKILL to the leader."""
        self._signal_leader(signal.SIGKILL)

    def stop_leader(self) -> None:
        """Send SIGTERM to the leader."""
        self._signal_leader(signal.SIGTERM)

    def _signal_leader(self, how: signal.Signals) -> None:
        leader: int = eventually("etcd has a leader", self._find_leader) - 1
        process = self._processes.pop(leader)
        process.send_signal(how)
        process.wait()


_TXN_KEYS = 128
_IMPORT_LINES = 1000

# Keys of nine bytes become twelve characters without padding.
_LUA_BASE64 = """
local alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
local function b64(s)
  local out = {}
  for i = 1, #s, 3 do
    local a, b, c = s:byte(i, i + 2)
    local n = a * 65536 + b * 256 + c
    for shift = 18, 0, -6 do
      local digit = math.floor(n / 2 ^ shift) % 64
      out[#out + 1] = alphabet:sub(digit + 1, digit + 1)
    end
  end
  return table.concat(out)
end
"""
