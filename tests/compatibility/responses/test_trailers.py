"""A call ends with the same trailers as in etcd."""

from types import SimpleNamespace

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.http2.grpc_framing import prefix_for
from tests.support.etcd.grpc.raw_client import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    RawClient,
    frame,
)
from tests.support.etcd.servers import running_anchor, running_etcd

pytestmark = pytest.mark.system

CALLS = {
    "KV/Put": pb.PutRequest(key=b"k"),
    "KV/Range": pb.RangeRequest(),  # an error
    "Lease/LeaseGrant": pb.LeaseGrantRequest(ID=1, TTL=60),
    "Lease/LeaseKeepAlive": pb.LeaseKeepAliveRequest(ID=1),  # a stream
}


def fields_of(stubs, method, request):
    """Return the headers and trailers of the response."""
    content = request.SerializeToString()
    with RawClient(SimpleNamespace(port=int(stubs.address.rpartition(":")[2]))) as client:
        client.send(frame(HEADERS, END_HEADERS, 1, client.block(f"/etcdserverpb.{method}")))
        client.send(frame(DATA, END_STREAM, 1, prefix_for(len(content)) + content))
        return client.read_response(1)[0]


def test_the_trailers_have_a_message_even_if_it_is_empty(tmp_path):
    """Without it, a candidate of Erlang's eetcd never learns that it has won."""
    with running_etcd(tmp_path / "etcd") as etcd, running_anchor(tmp_path / "anchor") as (anchor,):
        for call in CALLS.items():
            assert fields_of(anchor, *call) == fields_of(etcd, *call), call
