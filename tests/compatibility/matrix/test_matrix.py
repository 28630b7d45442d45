"""Each case runs with each library and route, on anchor and on etcd, which is the control."""

import itertools
import random
from concurrent.futures import FIRST_COMPLETED, wait
from contextlib import ExitStack, closing
from functools import cache

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code
from anchor.etcd.lock_pb2 import LockRequest
from tests.compatibility.matrix.client import Call, Client, results
from tests.compatibility.matrix.programs import COMMANDS
from tests.compatibility.matrix.routes import ROUTES, running_route
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.etcd.servers import Stubs, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

IN_CI = {
    ("anchor", "tonic", "direct"),
    ("anchor", "tonic", "haproxy"),
    ("anchor", "grpcio", "haproxy"),
}
OK = 0
PREFIX_BYTES = 5  # of each gRPC message; windows count them, and limits do not
# HTTP/2's default window, and the powers of two, which other windows, frames and buffers have.
WINDOWS = [65_535, *(1 << power for power in range(9, 21))]
MAX_REQUEST_BYTES = 3 << 19
MAX_MESSAGE_BYTES = 2 << 20
RAFT_HEADER_BYTES = 32  # etcd counts up to this much towards the limit of a request

_NOISE = random.Random(0).randbytes(6 << 20)
_numbers = itertools.count()


def matrix(*, without=None):
    """Parametrize a test with all servers, routes and libraries, except for one library."""
    cells = [
        pytest.param(*cell, marks=() if cell in IN_CI else pytest.mark.extended)
        for cell in itertools.product(["anchor", "etcd"], COMMANDS, ROUTES)
        if without not in cell
    ]
    return pytest.mark.parametrize(("product", "library", "route"), cells)


@pytest.fixture(scope="module")
def anchor(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("anchor"), 1) as cluster:
        with Stubs(f"127.0.0.1:{cluster.nodes[0].http_port}") as stubs:
            yield stubs
        assert "Traceback" not in cluster.logs()


@pytest.fixture(scope="module")
def etcd(tmp_path_factory):
    with running_etcd(tmp_path_factory.mktemp("etcd") / "data") as stubs:
        yield stubs


@pytest.fixture
def server(request, product):
    """Yield a direct connection, and empty the server afterwards so that it stays in its quota."""
    stubs = request.getfixturevalue(product)
    yield stubs
    stubs.call(pb.DeleteRangeRequest(key=b"\0", range_end=b"\0"))
    revision = stubs.call(pb.PutRequest(key=b"emptied")).header.revision
    stubs.call(pb.CompactionRequest(revision=revision))


@pytest.fixture(scope="module")
def client_of():
    """Yield a function that starts each library's driver once."""
    with ExitStack() as stack:
        yield cache(lambda library: stack.enter_context(closing(Client(library))))


@pytest.fixture(params=[pytest.param("new", marks=pytest.mark.extended), "used"])
def connect(request, client_of, server, library, route, tmp_path):
    """Yield a function that returns a client: with a new connection, or with one used connection.

    On a new connection, a client may send before it has received the server's settings.
    """
    client = client_of(library)

    def reconnect():
        client.connect(address)
        return client

    with running_route(route, server.address, tmp_path) as address:
        if request.param == "new":
            yield reconnect
        else:
            check_round_trip(reconnect(), put(100))
            yield lambda: client


def put(size):
    """Return a put of a new key and value, whose message has exactly this size."""
    number = next(_numbers)
    request = pb.PutRequest(key=b"%08d" % number, value=_NOISE[number : number + size - 20])
    request.key += b"." * (size - request.ByteSize())
    return Call("/etcdserverpb.KV/Put", request)


def get(written):
    return Call("/etcdserverpb.KV/Range", pb.RangeRequest(key=written.request.key))


def errors(found):
    return [result for result in found if result.code != OK]


def values(result):
    assert result.code == OK, result
    return [each.value for each in pb.RangeResponse.FromString(result.content).kvs]


def check_round_trip(client, *puts):
    """Write all values at once, and then read them all at once."""
    assert not errors(client.run(*puts)), f"{puts[0].request.ByteSize()} bytes"
    for written, result in zip(puts, client.run(*map(get, puts)), strict=True):
        is_intact = values(result) == [written.request.value]  # too long for pytest to compare
        assert is_intact


def check_rejection(client, call, code, text, *, may_reset=False):
    """The call must get its error, and must harm neither concurrent nor later calls.

    ``may_reset`` is for an error that precedes the end of the request. HAProxy may replace it with
    a reset, also in front of etcd: https://github.com/haproxy/haproxy/issues/1219
    """
    before, rejected, after = client.run(put(100_000), call, put(100_000))
    if not (may_reset and rejected.code == Code.CANCELLED):
        assert rejected.code == code, rejected
        assert text in rejected.content
    assert not errors([before, after])
    check_round_trip(client, put(100_000))


def cancel_after_the_first_result(client, calls):
    started = client.start(*calls)
    assert wait(started, RESPONSE_SECONDS, FIRST_COMPLETED).done
    client.cancel_all()
    assert not [each for each in errors(results(started)) if each.code != Code.CANCELLED]


@matrix()
def test_sizes_around_each_window_pass(connect):
    offsets = -PREFIX_BYTES - 1, -PREFIX_BYTES, -PREFIX_BYTES + 1, 1
    for size in sorted({window + offset for window in WINDOWS for offset in offsets}):
        check_round_trip(connect(), put(size))
    check_round_trip(connect(), put(MAX_REQUEST_BYTES - RAFT_HEADER_BYTES))


@pytest.mark.parametrize(
    "sizes",
    [[1_000_000] * 20, [100, 1_000, 17_000, 70_000] * 35],  # over the proxies' stream limits
    ids=["large", "many"],
)
@matrix()
def test_a_burst_passes(connect, sizes):
    check_round_trip(connect(), *map(put, sizes))


@pytest.mark.extended
@pytest.mark.parametrize("library", ["grpcio", "grpc-go"])
@pytest.mark.parametrize(
    ("product", "route", "connect"), [("anchor", "haproxy", "used")], indirect=["connect"]
)
def test_large_puts_on_all_streams_of_a_proxy_pass(connect):
    assert not errors(connect().run(*(put(1_000_000) for _ in range(160))))


@matrix()
def test_cancelled_transfers_leave_the_connection_usable(connect):
    client, large = connect(), put(1_000_000)
    cancel_after_the_first_result(client, [put(1_000_000) for _ in range(10)])
    check_round_trip(client, large)
    cancel_after_the_first_result(client, [get(large)] * 10)
    check_round_trip(client, put(1_000_000))


@matrix()
def test_a_cancellation_reaches_the_server(connect, server):
    queue = pb.RangeRequest(key=b"lock/", range_end=b"lock0")
    server.call(pb.PutRequest(key=b"lock/holder"))
    client = connect()
    waiting = client.start(Call("/v3lockpb.Lock/Lock", LockRequest(name=b"lock")))
    eventually("the call is queued", lambda: server.call(queue).count == 2)
    client.cancel_all()
    assert results(waiting)[0].code == Code.CANCELLED
    eventually("the call has left the queue", lambda: server.call(queue).count == 1)


@matrix()
def test_an_oversized_request_is_rejected(connect):
    for size in (MAX_REQUEST_BYTES + 1, MAX_MESSAGE_BYTES):
        check_rejection(connect(), put(size), Code.INVALID_ARGUMENT, b"request is too large")


@matrix()
def test_an_oversized_message_is_rejected(connect, route):
    error = Code.RESOURCE_EXHAUSTED, b"%d" % MAX_MESSAGE_BYTES
    for size in (MAX_MESSAGE_BYTES + 1, 3_000_000):
        check_rejection(connect(), put(size), *error, may_reset=route == "haproxy")


@matrix(without="tonic")  # its binding calls only known methods
def test_an_unknown_method_is_rejected(connect, route):
    error = Code.UNIMPLEMENTED, b"Unknown"
    for size in (100, 200_000):
        call = Call("/etcdserverpb.KV/Unknown", put(size).request)
        check_rejection(connect(), call, *error, may_reset=route == "haproxy")
