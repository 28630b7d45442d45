"""The order, the sharing and the bound of the renewals on one stream."""

import gzip

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.grpc.request_body import SMALL_MESSAGE_BYTES, RequestQueue
from anchor.etcd.services import keep_alive
from anchor.etcd.services.keep_alive import MAX_CONCURRENT_RENEWALS, KeepAliveStream
from anchor.http2.grpc_framing import Compressed

REVOKED = 13


class Stream:
    """A stream whose renewals the test completes. A response's TTL is its renewal's position."""

    def __init__(self, *leases):
        self.started, self.sent = [], []
        self.requests = RequestQueue(pb.LeaseKeepAliveRequest.FromString, lambda: None)
        self.call = gevent.spawn(self._serve)
        gevent.idle()
        self.receive(*leases)

    def receive(self, *leases):
        for lease in leases:
            self.requests.add(pb.LeaseKeepAliveRequest(ID=lease).SerializeToString())
        gevent.idle()

    def _serve(self):
        stream = KeepAliveStream(
            lambda *renewal: self.started.append(renewal), self, REVOKED.__ne__
        )
        try:
            return stream.serve(self.requests)
        except EtcdError as error:
            return error.code

    def __call__(self, response):
        self.sent.append((response.ID, response.TTL))

    def try_send(self, messages):
        self(pb.LeaseKeepAliveResponse.FromString(b"".join(*messages)))
        return True

    def complete(self, position, outcome=None):
        lease, on_done = self.started[position]
        on_done(outcome or pb.LeaseKeepAliveResponse(ID=lease, TTL=position))
        gevent.idle()


def test_repeated_requests_share_one_later_renewal_and_keep_their_order():
    stream = Stream(7)
    stream.receive(7, 8, 7)
    stream.requests.end()
    for position in 1, 0, 2:
        stream.complete(position)
    assert stream.call.get(timeout=10) is None
    assert stream.sent == [(7, 0), (7, 2), (8, 1), (7, 2)]


def test_requests_that_piled_up_unread_cost_one_renewal():
    stream = Stream(7, 7, 8, 7)
    stream.complete(0)
    stream.complete(1)
    stream.requests.end()
    assert stream.call.get(timeout=10) is None
    assert (len(stream.started), stream.sent) == (2, [(7, 0), (7, 0), (8, 1), (7, 0)])


@pytest.mark.parametrize(
    ("content", "code"),
    [(bytes(1), Code.INTERNAL), (bytes(SMALL_MESSAGE_BYTES + 1), Code.INVALID_ARGUMENT)],
    ids=["malformed", "large"],
)
def test_an_invalid_request_ends_the_stream_after_the_valid_ones(content, code):
    stream = Stream()
    for each in pb.LeaseKeepAliveRequest(ID=7).SerializeToString(), content:
        stream.requests.add(Compressed(gzip.compress(each)))
    gevent.idle()
    stream.complete(0)
    assert (stream.call.get(timeout=10), stream.sent) == (code, [(7, 0)])


def test_a_stream_that_closes_before_its_request_is_read_stops_listening():
    """A callback in the closed queue would keep the whole connection in a reference cycle."""
    stream = Stream()
    stream.requests.add(b"")
    stream.requests.close()
    assert (stream.call.get(timeout=10), stream.started) == (None, [])


def test_an_error_ends_the_stream_after_the_earlier_responses():
    stream = Stream(7, 8, 8)
    stream.complete(1, EtcdError(Code.UNAVAILABLE, "no leader"))
    stream.complete(0)
    assert (stream.call.get(timeout=10), stream.sent) == (Code.UNAVAILABLE, [(7, 0)])


def test_a_stream_reads_no_further_request_while_it_is_full():
    stream = Stream(*range(2 * MAX_CONCURRENT_RENEWALS))
    stream.complete(0)
    assert len(stream.started) == MAX_CONCURRENT_RENEWALS + 1
    for position in range(1, 2 * MAX_CONCURRENT_RENEWALS):
        stream.complete(position)
    stream.receive(7)
    assert len(stream.started) == 2 * MAX_CONCURRENT_RENEWALS + 1
    stream.call.kill()


@pytest.mark.parametrize(
    ("lease", "seconds", "ttls"),
    [(7, 0.3, [10]), (7, 1.2, [10, 8, 8]), (7, 3.5, [10]), (REVOKED, 1.2, [10])],
)
def test_repeats_of_a_slow_renewal_get_the_ttl_that_is_left(monkeypatch, lease, seconds, ttls):
    monkeypatch.setattr(keep_alive, "monotonic", lambda: 0.0)
    stream = Stream(lease)
    stream.receive(lease, lease)
    monkeypatch.setattr(keep_alive, "monotonic", lambda: seconds)
    stream.complete(0, pb.LeaseKeepAliveResponse(ID=lease, TTL=10))
    assert [ttl for _, ttl in stream.sent] == ttls
    assert len(stream.started) == (2 if ttls == [10] else 1)
    stream.call.kill()
