"""Runs a real etcd or an anchor cluster, and calls them with grpcio."""

from __future__ import annotations

import http.client
import json
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Self

import grpc
from google.protobuf.message import Message

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.methods import METHODS
from tests.support.cluster.processes import (
    RESPONSE_SECONDS,
    ServerCluster,
    ServerProcess,
    placements,
    running_cluster,
)
from tests.support.programs.debian import require_packages

STATUS_SECONDS = 1.0  # a member that has not joined yet accepts connections but does not respond
# For etcdctl with --user. By default, connecting and checking the password may take only 2 s.
LOGIN_TIMEOUT = "--dial-timeout=60s"
_PATHS = {call.request_type: path for path, call in METHODS.items() if not call.is_streaming}


def program(name: str, suite: str = "trixie") -> str:
    """Return the path of ``etcd`` or ``etcdctl``: version 3.5, or 3.4 from ``bookworm``."""
    return str(require_packages(suite, "etcd-server", "etcd-client") / "usr/bin" / name)


class EtcdProcess(ServerProcess):
    """A member of an ``EtcdCluster``."""

    def __init__(
        self,
        cluster: EtcdCluster,
        node_id: str,
        ports: tuple[int, int],
        directory: Path,
        *flags: str,
        host: str = "127.0.0.1",
    ) -> None:
        super().__init__(node_id, ports, directory, *flags, host=host)
        self._cluster = cluster

    def _peer_url(self, port: int) -> str:
        return f"{'https' if self.tls_context else 'http'}://{self.host}:{port}"

    def command_line(self) -> list[str]:
        """Return the command that ``start`` runs. With a ``tls_context``, all URLs use HTTPS."""
        urls = {each.node_id: each._peer_url(each.port) for each in self._cluster.nodes}
        flags = {
            "name": self.node_id,
            "data-dir": self.directory,
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": self._peer_url(self.port),
            "initial-advertise-peer-urls": urls[self.node_id],
            "initial-cluster": ",".join(f"{name}={url}" for name, url in urls.items()),
        }
        arguments = [f"--{name}={value}" for name, value in flags.items()]
        return [str(self._cluster.etcd or program("etcd")), *arguments, *self._flags]

    def status(self) -> dict[str, Any] | None:
        """Return the member's status from the JSON gateway, or None if the request fails."""
        try:
            code, _, body = self.request(
                "POST", "/v3/maintenance/status", b"{}", timeout=STATUS_SECONDS
            )
        except OSError, http.client.HTTPException:
            return None
        return json.loads(body) if code == 200 else None


class EtcdCluster(ServerCluster[EtcdProcess]):
    """Members of etcd that bootstrap one cluster together."""

    def __init__(
        self,
        directory: Path,
        count: int,
        *flags: str,
        etcd: str | Path = "",
        hosts: Sequence[str] = (),
        ports: Sequence[int] = (),
    ) -> None:
        """Prepare the members without starting them. ``etcd`` is the program, by default 3.5."""
        self.etcd = etcd
        self.nodes = [
            EtcdProcess(self, f"etcd{number}", pair, directory / f"etcd{number}", *flags, host=host)
            for number, (host, pair) in enumerate(placements(count, hosts, ports), 1)
        ]

    def is_healthy(self) -> bool:
        """Return whether all members respond and one of them leads."""
        return all(node.status() for node in self.nodes) and self.find_leader() is not None

    def find_leader(self) -> EtcdProcess | None:
        """Return the first member that reports that it leads."""
        for node in self.nodes:
            status = node.process and node.status()
            if status and status.get("leader") == status["header"]["member_id"]:
                return node
        return None


class Stubs:
    """A grpcio client for the unary methods."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._channel = grpc.insecure_channel(address)
        self._calls: dict[type[Message], Any] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def call(self, request: Message) -> Message:
        """Call the method that takes this type of request. Raises EtcdError."""
        kind = type(request)
        if kind not in self._calls:
            response_type = getattr(pb, kind.__name__.replace("Request", "Response"))
            self._calls[kind] = self._channel.unary_unary(
                _PATHS[kind], kind.SerializeToString, response_type.FromString
            )
        try:
            response: Message = self._calls[kind](request, RESPONSE_SECONDS, wait_for_ready=True)
        except grpc.RpcError as error:
            raise EtcdError(Code(error.code().value[0]), error.details() or "") from None
        return response


@contextmanager
def running_etcd(directory: Path, etcd: str | Path = "", *options: str) -> Iterator[Stubs]:
    """Run a single-member etcd, by default version 3.5."""
    flags = "--log-level=error", *options, "--unsafe-no-fsync"
    with EtcdCluster(directory.parent, 1, *flags, etcd=etcd) as cluster:
        (member,) = cluster.nodes
        member.node_id, member.directory = "default", directory
        member.log_path = directory.with_name(f"{directory.name}.log")
        member.start()
        with Stubs(f"{member.host}:{member.http_port}") as stubs:
            stubs.call(pb.StatusRequest())
            yield stubs
        member.stop()  # gracefully, because some tests read the data directory afterwards


@contextmanager
def running_anchor(directory: Path, members: int = 1) -> Iterator[list[Stubs]]:
    """Run a cluster without automatic compaction, and yield a client for each member."""
    directory.mkdir()
    with running_cluster(directory, members, "--history", "1000h") as cluster, ExitStack() as stack:
        addresses = [f"127.0.0.1:{node.http_port}" for node in cluster.nodes]
        yield [stack.enter_context(Stubs(address)) for address in addresses]
