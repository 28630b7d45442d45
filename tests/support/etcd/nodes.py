"""A real node in the test process, for calling the etcd service without a server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import gevent

from anchor.api.store import with_authorization
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.responses.large import LargeResponse, serialize
from anchor.etcd.service import EtcdService
from anchor.node import open_node
from anchor.node.node import Node
from anchor.node.requests.request import OnDone, Request
from anchor.replica.errors import NodeError
from anchor.security.access_policy import Policy
from anchor.settings import VERSION, Settings
from tests.support.ports import free_ports
from tests.support.waiting import run_until

TIMEOUT_SECONDS = 60.0  # generous: the machine may be busy with other tests


@contextmanager
def running_node(directory: Path, history_ms: int = 600_000) -> Iterator[Node]:
    """Run a single-node cluster, and yield the node once it is the leader."""
    port, http_port = free_ports(2)
    settings = Settings(
        "n1", port, directory, http_port=http_port, history_ms=history_ms, is_alone=True
    )
    fatal_errors: list[str] = []
    node = open_node(settings, lambda reason, _status=1: fatal_errors.append(reason), VERSION)
    try:
        run_until(lambda: _is_leader(node), TIMEOUT_SECONDS)
        yield node
    finally:
        node.stop()
    assert not fatal_errors


def _is_leader(node: Node) -> bool:
    try:
        node.membership.leader()
    except NodeError:
        return False
    return bool(node.state.cluster_id)


def failing_submit(error_for: Callable[[], Exception]) -> Callable[[Request, OnDone], None]:
    """Return a ``submit`` for the node's store that fails every request with a new error."""

    def submit(_request: Request, on_done: OnDone) -> None:
        gevent.get_hub().loop.run_callback(on_done, error_for())

    return submit


class BufferingService(EtcdService):
    """Returns KV responses as whole messages. The ``streamed_`` variants do not."""

    def __init__(self, node: Node) -> None:
        store = with_authorization(node.store, Policy(is_secure=False), TIMEOUT_SECONDS)
        super().__init__(store, TIMEOUT_SECONDS, user_admin=store.user_admin)
        self.streamed_range, self.streamed_txn, delete = self.range, self.txn, self.delete_range
        self.range = lambda request: materialize(pb.RangeResponse, self.streamed_range(request))
        self.txn = lambda request: materialize(pb.TxnResponse, self.streamed_txn(request))
        self.delete_range = lambda request: materialize(pb.DeleteRangeResponse, delete(request))


def materialize(message_type, result):
    """Return a result as one message, however large it is."""
    if not isinstance(result, LargeResponse):
        return result
    message = serialize(result)
    try:
        return message_type.FromString(b"".join(message.chunks))
    finally:
        message.close()
