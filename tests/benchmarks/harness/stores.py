"""The stores under test, anchor and etcd: how to start each one and send it requests."""

from __future__ import annotations

import base64
import json
import random
import shutil
import ssl
import string
from abc import ABC, abstractmethod
from collections.abc import Iterator
from pathlib import Path

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from tests.benchmarks.harness.cases import KEYS, SMALL_BYTES
from tests.support.cluster.processes import Cluster
from tests.support.etcd.servers import EtcdCluster
from tests.support.programs.debian import NotFoundError, unpack_packages
from tests.support.security.pki import create_pki

VALUE = "v" * SMALL_BYTES
# Without the log level, etcd logs every slow request.
ETCD_FLAGS = (f"--quota-backend-bytes={8 << 30}", "--log-level=error")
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


class Store(ABC):
    """A three-node cluster under test."""

    name: str
    _cluster: Cluster | EtcdCluster

    @abstractmethod
    def script(self, kind: str, value_bytes: int = SMALL_BYTES, keys: int = KEYS) -> str:
        """Return the wrk script for the ``kind`` of a ``cases.Case``."""

    @abstractmethod
    def load(self, first: int, count: int) -> None:
        """Write ``count`` keys, numbered from ``first``, as fast as possible."""

    def start(self) -> None:
        """Start the cluster and wait until it serves."""
        self._cluster.start()

    def stop(self) -> None:
        """Kill all nodes."""
        self._cluster.kill_all()

    def urls(self) -> list[str]:
        """Return the client URLs, the leader's first."""
        leader = self._cluster.leader()
        running = [node for node in self._cluster.nodes if node.process is not None]
        return [node.url for node in sorted(running, key=lambda node: node is not leader)]

    def node_processes(self) -> list[int]:
        """Return the PID of each node. For anchor, that is the parent of the main process."""
        return [node.process.pid for node in self._cluster.nodes if node.process]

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


class Anchor(Store):
    """A three-node anchor cluster."""

    def __init__(self, directory: Path, name: str = "anchor", sources: Path | None = None) -> None:
        """Prepare the cluster. ``sources`` selects another version."""
        self.name = name
        self._cluster = Cluster(directory, 3, sources=sources)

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


def _lua_value(value_bytes: int) -> str:
    if value_bytes == SMALL_BYTES:
        return f'local function value() return "{VALUE}" end\n'
    return _LUA_VALUE % (_LETTERS, value_bytes, value_bytes)


def _lines(first: int, count: int) -> Iterator[bytes]:
    for start in range(first, first + count, _IMPORT_LINES):
        numbers = range(start, min(start + _IMPORT_LINES, first + count))
        yield "".join(f'{{"key":"key{n:06}","value":"{VALUE}"}}\n' for n in numbers).encode()


class Etcd(Store):
    """A three-node etcd cluster, accessed through its JSON gateway."""

    name = "etcd"

    def __init__(self, directory: Path) -> None:
        etcd = self.program()
        assert etcd is not None, "etcd is neither on the PATH nor available from Debian"
        self._cluster = EtcdCluster(directory, 3, *ETCD_FLAGS, etcd=etcd)

    @staticmethod
    def program() -> str | None:
        """Return etcd's path, from the PATH or Debian's package, or None."""
        try:
            return shutil.which("etcd") or str(
                unpack_packages("sid", "etcd-server") / "usr/bin/etcd"
            )
        except NotFoundError:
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
        connection = self._cluster.leader().connection(timeout=600)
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
