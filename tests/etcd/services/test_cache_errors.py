"""The read caches follow each applied entry, but a bug in them does not stop the node."""

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.event_loop import internal_errors
from tests.support.etcd.nodes import BufferingService
from tests.support.etcd.services import delete, put


@pytest.mark.parametrize("order", [{}, {"limit": 1, "sort_target": "CREATE"}], ids=["key", "age"])
def test_a_cache_that_fails_to_follow_a_write_is_rebuilt(node, monkeypatch, order):
    service, listeners = BufferingService(node), node.replica.machine.listeners
    request = pb.RangeRequest(key=b"e/", range_end=b"e0", **order)
    service.delete_range(pb.DeleteRangeRequest(key=b"e/", range_end=b"e0"))
    for first in (0, 125):
        service.txn(pb.TxnRequest(success=[put(b"e/%03d" % (first + i)) for i in range(125)]))
    listeners.clear()
    assert service.range(request).kvs[0].key == b"e/000"
    (cache,) = listeners
    with monkeypatch.context() as patch:
        patch.setattr(cache, "on_changes", lambda _: 1 / 0)
        service.txn(pb.TxnRequest(success=[delete(b"e/000")]))
    assert internal_errors.error_log.recent().exception == "ZeroDivisionError"
    assert service.range(request).kvs[0].key == b"e/001"
    assert listeners == {cache}
