"""A client that logs in with a password, and a node whose clock can expire that login."""

from __future__ import annotations

import json
import queue
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from socket import SHUT_RDWR

import grpc
from google.protobuf.json_format import MessageToJson

from anchor.etcd import election_pb2, lock_pb2
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.methods import AUTH_METHODS, METHODS
from tests.support.cluster.clocks import HostClock
from tests.support.cluster.processes import Cluster
from tests.support.cluster.shims import compile_shim
from tests.support.waiting import eventually

PASSWORD = "pw"  # noqa: S105 - a test password
DAY_SECONDS = 86_400
TIMEOUT_SECONDS = 60
END = "the call has ended"
_METHODS = {method.name: (path, method) for path, method in {**METHODS, **AUTH_METHODS}.items()}
_RESPONSES = {
    "watch": pb.WatchResponse,
    "lease_keep_alive": pb.LeaseKeepAliveResponse,
    "authenticate": pb.AuthenticateResponse,
    "lock": lock_pb2.LockResponse,
    "campaign": election_pb2.CampaignResponse,
    "observe": election_pb2.LeaderResponse,
}


class Call:
    """An open call. A thread collects its responses, then any error, and then ``END``."""

    def __init__(self, responses: Iterator[object], requests: queue.Queue | None = None) -> None:
        self.requests = requests
        self._responses: queue.Queue = queue.Queue()
        threading.Thread(target=self._collect, args=(responses,), daemon=True).start()

    def _collect(self, responses: Iterator[object]) -> None:
        try:
            for response in responses:
                self._responses.put(response)
        except grpc.RpcError as error:
            self._responses.put(f"{error.code().name}: {error.details()}")
        except (OSError, HTTPException) as error:
            self._responses.put(repr(error))
        self._responses.put(END)

    def read(self):
        """Return the next response."""
        return self._responses.get(timeout=TIMEOUT_SECONDS)

    def read_until(self, *texts: str) -> str:
        """Return all text up to a response with one of these texts, or up to the end."""
        received = ""
        while not any(text in received for text in (*texts, END)):
            received += str(self.read())
        return received


class Client(ExitStack):
    """Calls one server over gRPC and HTTP. Leaving the context ends its calls."""

    def __init__(self, address: str) -> None:
        super().__init__()
        self.address = address
        self.token = ""
        self._channel = self.enter_context(grpc.insecure_channel(address))

    def start(self, name: str, *requests: object) -> Call:
        """Start a gRPC call. Only a watch or keepalive can send further requests."""
        path, method = _METHODS[name]
        response_type = _RESPONSES.get(name)
        stub = self._channel.stream_stream(
            path, method.request_type.SerializeToString, response_type and response_type.FromString
        )
        pending: queue.Queue = queue.Queue()
        for request in requests if name in {"watch", "lease_keep_alive"} else (*requests, None):
            pending.put(request)
        self.callback(pending.put, None)
        metadata = [("token", self.token)] if self.token else []
        return Call(stub(iter(pending.get, None), metadata=metadata), pending)

    def call(self, name: str, /, **fields: object):
        """Return the response of a unary call, or its error as a string."""
        return self.start(name, _METHODS[name][1].request_type(**fields)).read()

    def do(self, name: str, /, **fields: object) -> None:
        """Make a unary call that must succeed."""
        response = self.call(name, **fields)
        assert not isinstance(response, str), response

    def log_in(self, name: str) -> str:
        """Log in, and use the token from now on. Return the error, or ""."""
        self.token = ""
        request = pb.AuthenticateRequest(name=name, password=PASSWORD)
        response = self.start("authenticate", request).read()
        if isinstance(response, str):
            return response
        self.token = response.token
        return ""

    def http(self, method: str, path: str, body: object = None, **headers: str) -> Call:
        """Start an HTTP request. The responses are its status and the lines of its body."""
        connection = HTTPConnection(self.address)
        if body is not None:
            body = json.dumps(body) if isinstance(body, dict) else MessageToJson(body)
        fields = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, body, {"Authorization": f"Bearer {self.token}", **fields})
        sock = connection.sock

        def lines() -> Iterator[object]:
            try:
                with connection.getresponse() as response:
                    yield response.status
                    yield from map(bytes.decode, response)
            finally:
                connection.close()

        def hang_up() -> None:
            with suppress(OSError):
                sock.shutdown(SHUT_RDWR)

        self.callback(hang_up)
        return Call(lines())


def enable_auth(root: Client) -> None:
    """Add root, and the user ``app`` with access to ``app/``. Enable auth and log in as root."""
    for name in ("root", "app"):
        root.do("user_add", name=name, password=PASSWORD)
        root.do("role_add", name=name)
        root.do("user_grant_role", user=name, role=name)
    permission = pb.Permission(permType=pb.Permission.READWRITE, key=b"app/", range_end=b"app0")
    root.do("role_grant_permission", name="app", perm=permission)
    root.do("auth_enable")
    assert not root.log_in("root")


def create_watch(key: bytes) -> pb.WatchRequest:
    """Return the request that creates a watch."""
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key))


@contextmanager
def node_with_clock(directory: Path) -> Iterator[tuple[str, HostClock]]:
    """Run one node, and yield its address and its wall clock."""
    library, clock = compile_shim("clock_jumps", directory), HostClock(directory / "clock", 0)
    with Cluster(directory, 1) as cluster:
        (node,) = cluster.nodes
        node.start(LD_PRELOAD=str(library), CLOCK_OFF_BY=str(clock.path))
        cluster.wait_until_healthy()
        yield f"{node.host}:{node.http_port}", clock


def expire_logins(root: Client, clock: HostClock) -> None:
    """Move the clock by days and then by months, and log root in again."""

    def has_new_token(previous: str) -> bool:
        return not root.log_in("root") and root.token != previous

    for days in (2, 100):
        previous = root.token
        clock.set(clock.offset_seconds + days * DAY_SECONDS)
        eventually("the login key is rotated", lambda token=previous: has_new_token(token))
