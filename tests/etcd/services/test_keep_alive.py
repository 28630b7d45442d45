"""The order, the sharing and the bound of the renewals on one stream."""

import gevent
import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.services import keep_alive
from anchor.etcd.services.keep_alive import MAX_CONCURRENT_RENEWALS, KeepAliveStream

REVOKED = 13


class Stream:
    """A stream whose renewals the test completes. A response's TTL is its renewal's position."""

    def __init__(self, *leases):
        self.started, self.sent = [], []
        self.call = gevent.spawn(self._serve, leases)
        gevent.idle()

    def _serve(self, leases):
        stream = KeepAliveStream(
            lambda *renewal: self.started.append(renewal), self, REVOKED.__ne__
        )
        try:
            return stream.serve(pb.LeaseKeepAliveRequest(ID=lease) for lease in leases)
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
    stream = Stream(7, 7, 8, 7)
    for position in 1, 0, 2:
        stream.complete(position)
    assert stream.call.get(timeout=10) is None
    assert stream.sent == [(7, 0), (7, 2), (8, 1), (7, 2)]


def test_an_error_ends_the_stream_after_the_earlier_responses():
    stream = Stream(7, 8, 8)
    stream.complete(1, EtcdError(Code.UNAVAILABLE, "no leader"))
    stream.complete(0)
    assert (stream.call.get(timeout=10), stream.sent) == (Code.UNAVAILABLE, [(7, 0)])


def test_a_stream_reads_no_further_request_while_it_is_full():
    stream = Stream(*range(2 * MAX_CONCURRENT_RENEWALS))
    stream.complete(0)
    assert len(stream.started) == MAX_CONCURRENT_RENEWALS + 1
    stream.call.kill()


@pytest.mark.parametrize(
    ("lease", "seconds", "ttls"),
    [(7, 0.3, [10]), (7, 1.2, [10, 8, 8]), (7, 3.5, [10]), (REVOKED, 1.2, [10])],
)
def test_repeats_of_a_slow_renewal_get_the_ttl_that_is_left(monkeypatch, lease, seconds, ttls):
    monkeypatch.setattr(keep_alive, "monotonic", lambda: 0.0)
    stream = Stream(lease, lease, lease)
    monkeypatch.setattr(keep_alive, "monotonic", lambda: seconds)
    stream.complete(0, pb.LeaseKeepAliveResponse(ID=lease, TTL=10))
    assert [ttl for _, ttl in stream.sent] == ttls
    assert len(stream.started) == (2 if ttls == [10] else 1)
    stream.call.kill()
