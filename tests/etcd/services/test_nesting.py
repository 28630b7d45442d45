"""No transaction enters the log that is nested too deeply for the members to decode it."""

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import EtcdError
from anchor.fsm.transaction import MAX_NESTING
from tests.support.etcd.nodes import BufferingService
from tests.support.etcd.services import put


def nested_put(depth):
    request = innermost = pb.TxnRequest()
    for _ in range(depth):
        innermost = innermost.success.add().request_txn
    innermost.success.append(put(b"nested", b"%d" % depth))
    return pb.TxnRequest.FromString(request.SerializeToString())


def test_the_deepest_transaction_is_applied_and_a_deeper_one_is_refused(node):
    service = BufferingService(node)
    assert service.txn(nested_put(MAX_NESTING)).succeeded
    with pytest.raises(EtcdError, match="too many operations"):
        service.txn(nested_put(MAX_NESTING + 1))
    assert service.range(pb.RangeRequest(key=b"nested")).kvs[0].value == b"%d" % MAX_NESTING
