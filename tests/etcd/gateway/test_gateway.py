"""The JSON gateway: paths, decoding, encoding, errors and streams."""

from __future__ import annotations

import json
import select
from base64 import b64encode
from collections.abc import Iterator

import pytest
from falcon.testing import Result, TestClient

from anchor.api.app import create_app
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.gateway.decoding import MAX_MESSAGE_BYTES, parse_request
from anchor.etcd.gateway.encoding import encode_response
from anchor.etcd.gateway.paths import PATHS
from anchor.etcd.methods import METHODS
from tests.etcd.gateway.fake_server import FakeGatewayServer
from tests.etcd.gateway.recording_service import RecordingService
from tests.etcd.gateway.scripted_service import WATCH_ENDED
from tests.support.api.both_parsers import REWRITES, Rewrite, comparable, is_fast_path
from tests.support.api.serving import Client, Server, serving
from tests.support.api.stores import NodeStore, running_store
from tests.support.api.users import as_plain_node
from tests.support.etcd.grpc.fake_server import FakeGrpcServer
from tests.support.waiting import eventually

HEADER = pb.ResponseHeader(cluster_id=2**64 - 1, member_id=1, revision=2**53 + 1, raft_term=3)
HEADER_TEXT = (
    '{"cluster_id":"18446744073709551615","member_id":"1",'
    '"revision":"9007199254740993","raft_term":"3"}'
)


@pytest.fixture
def service() -> RecordingService:
    """Return the fake service."""
    return RecordingService()


@pytest.fixture(scope="module")
def store() -> Iterator[NodeStore]:
    """Return a store, which the fake service leaves unchanged."""
    with running_store() as running:
        yield running


@pytest.fixture
def client(store: NodeStore, service: RecordingService) -> TestClient:
    """Return a client of a gateway to the fake service."""
    return TestClient(create_app(as_plain_node(store), etcd=service))


def post(client: TestClient, path: str, body: object = None) -> Result:
    """Send a POST with a text or JSON body."""
    text = body if isinstance(body, str | bytes) or body is None else json.dumps(body)
    return client.simulate_post(path, body=text)


# --------------------------------------------------------------------------- paths


def test_each_method_is_served_at_its_path(client: TestClient, service: RecordingService) -> None:
    """Under both prefixes, and at the legacy lease paths."""
    service.responses = [pb.PutResponse(header=HEADER)]
    without_path = set(METHODS.values()) - set(PATHS.values())
    assert {call.name for call in without_path} == {"health_check", "health_watch", "range_stream"}
    assert {"kv/lease/revoke", "kv/lease/timetolive", "kv/lease/leases"} <= PATHS.keys()
    for path, call in PATHS.items():
        for prefix in () if call.is_streaming else ("/v3/", "/v3beta/"):
            response = post(client, prefix + path)
            assert (response.status_code, response.text) == (200, f'{{"header":{HEADER_TEXT}}}')
            assert response.headers["content-type"] == "application/json"
            assert service.requests.pop() == call.request_type()


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/v3alpha/kv/range", 404),  # removed in etcd 3.4
        ("/v3/kv/range/", 404),
        ("/v3/kv", 404),
        ("/v3/", 404),
        ("/v3/maintenance/downgrade", 501),
    ],
)
def test_unknown_paths_are_404_and_unsupported_methods_are_501(
    client: TestClient, path: str, status: int
) -> None:
    assert post(client, path).status_code == status


def test_only_post_is_allowed(client: TestClient) -> None:
    response = client.simulate_get("/v3/kv/range")
    assert (response.status_code, response.headers["allow"]) == (405, "POST")


# --- Requests ---


@pytest.mark.parametrize(
    ("body", "request_"),
    [
        ("", pb.RangeRequest()),
        (" \n", pb.RangeRequest()),
        ("{}", pb.RangeRequest()),
        ('{"key": "YQ==", "range_end": "AA=="}', pb.RangeRequest(key=b"a", range_end=b"\0")),
        ('{"rangeEnd": "Yg==", "keysOnly": true}', pb.RangeRequest(range_end=b"b", keys_only=True)),
        ('{"limit": "5", "revision": 7}', pb.RangeRequest(limit=5, revision=7)),
        ('{"limit": 9007199254740993}', pb.RangeRequest(limit=2**53 + 1)),
        ('{"revision": "-9223372036854775808"}', pb.RangeRequest(revision=-(2**63))),
        ('{"limit": 1e3, "revision": 2.0}', pb.RangeRequest(limit=1000, revision=2)),
        ('{"sort_order": "DESCEND"}', pb.RangeRequest(sort_order="DESCEND")),
        ('{"sortTarget": 3}', pb.RangeRequest(sort_target="MOD")),
        ('{"sort_order": 77}', pb.RangeRequest(sort_order=77)),
        ('{"key": null, "limit": null}', pb.RangeRequest()),
        ('{"no_such": {"deep": [1.5, null]}, "limit": 1}', pb.RangeRequest(limit=1)),
        ('{"key": "YQ"}', pb.RangeRequest(key=b"a")),
        ('{"key": "_-8="}', pb.RangeRequest(key=b"\xff\xef")),
        ('{"key": "YWFh\\nYWFh\\n"}', pb.RangeRequest(key=b"aaaaaa")),
        ('{"limit": 1} and more', pb.RangeRequest(limit=1)),
    ],
)  # fmt: skip
def test_requests_are_parsed_like_etcd(body: str, request_: pb.RangeRequest) -> None:
    assert parse_request(pb.RangeRequest, body.encode()) == request_


@pytest.mark.parametrize(
    "body",
    [
        "x", '{"key":', "[]", "null", "5", '{"key": 5}', '{"key": "*"}', '{"key": "YWFhY"}',
        '{"limit": "x"}', '{"limit": ""}', '{"limit": "1_0"}', '{"limit": 1.5}', '{"limit": true}',
        '{"limit": 9223372036854775808}', '{"limit": 1e999999999}', '{"limit": -1e-999999999}',
        '{"limit": NaN}', '{"limit": [1]}', '{"serializable": "true"}', '{"sort_order": "UP"}',
        '{"key": "\\ud800"}',
    ],
)  # fmt: skip
def test_invalid_request_is_rejected_before_the_service(
    client: TestClient, service: RecordingService, body: str
) -> None:
    response = post(client, "/v3/kv/range", body)
    assert (response.status_code, response.json["code"]) == (400, Code.INVALID_ARGUMENT)
    assert not service.requests


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ('{"key": "greeting!"}', "key: it is not base64, as `printf hello | base64` prints it"),
        ('{"key": 5}', "key: it is not base64, as `printf hello | base64` prints it"),
        ('{"limit": "x"}', "limit: it is not a whole number"),
        ('{"sortOrder": "UP"}', "sortOrder: UP is none of NONE, ASCEND, DESCEND"),
        ("[]", "it is not an object"),
        ('{"limit": ]', "it is not JSON: Expecting value at character 11"),
        ('{"key": "YQ', "it is not JSON: Unterminated string starting at character 9"),
    ],
)  # fmt: skip
def test_error_names_the_invalid_field(body: str, reason: str) -> None:
    with pytest.raises(EtcdError) as rejected:
        parse_request(pb.RangeRequest, body.encode())
    assert rejected.value.text == f"invalid request: {reason}"


def test_error_names_the_path_to_a_nested_field() -> None:
    body = b'{"success": [{"requestPut": {"key": "*"}}]}'
    with pytest.raises(EtcdError, match="request: success: requestPut: key: it is not base64"):
        parse_request(pb.TxnRequest, body)


def test_unsigned_fields_have_64_bits() -> None:
    largest = str(2**64 - 1).encode()
    assert parse_request(pb.AlarmRequest, b'{"memberID": %b}' % largest).memberID == 2**64 - 1
    with pytest.raises(EtcdError):
        parse_request(pb.AlarmRequest, b'{"memberID": "-1"}')


def test_empty_oneof_values_are_kept_and_conflicting_ones_rejected() -> None:
    read = parse_request(
        pb.TxnRequest,
        b'{"compare": [{"createRevision": 0, "target": "CREATE"}],'
        b' "success": [{"requestRange": {}}, {"request_txn": {"failure": [{}]}}]}',
    )
    assert read.compare[0].WhichOneof("target_union") == "create_revision"
    assert read.success[0].WhichOneof("request") == "request_range"
    assert len(read.success[1].request_txn.failure) == 1
    with pytest.raises(EtcdError, match="exclude each other"):
        parse_request(pb.TxnRequest, b'{"success": [{"requestRange": {}, "request_put": {}}]}')


@pytest.mark.parametrize("depth", [60, 400, 100_000])
def test_excessive_nesting_is_rejected(depth: int) -> None:
    """Other members could not parse such a request."""
    body = b'{"success":[{"request_txn":' * depth + b"{}" + b"}]}" * depth
    with pytest.raises(EtcdError) as rejected:
        parse_request(pb.TxnRequest, body)
    assert rejected.value.code == Code.INVALID_ARGUMENT


def test_nesting_within_the_limit_and_128_operations_are_accepted() -> None:
    depth = 40
    body = b'{"success":[{"request_txn":' * depth + b"{}" + b"}]}" * depth
    read = parse_request(pb.TxnRequest, body)
    assert pb.TxnRequest.FromString(read.SerializeToString()) == read
    many = b'{"success":[%b]}' % b",".join([b'{"request_put":{"key":"YQ=="}}'] * 128)
    assert len(parse_request(pb.TxnRequest, many).success) == 128
    with pytest.raises(EtcdError, match="too many operations in txn request"):
        parse_request(pb.TxnRequest, many.replace(b"[", b"[{},"))


def test_oversized_request_is_rejected(client: TestClient, service: RecordingService) -> None:
    """The limit applies to the protobuf size; a far larger body is not even read."""
    service.responses = [pb.PutResponse()]
    for size, status in ((MAX_MESSAGE_BYTES // 4 * 3, 200), (MAX_MESSAGE_BYTES, 429)):
        assert post(client, "/v3/kv/put", {"value": "AAAA" * (size // 3)}).status_code == status
    response = post(client, "/v3/kv/put", {"value": "A" * 2 * MAX_MESSAGE_BYTES})
    assert (response.status_code, response.json["code"]) == (429, Code.RESOURCE_EXHAUSTED)


# --- Responses ---


def test_responses_are_encoded_like_etcd() -> None:
    value = pb.KeyValue(key=b"\xff\xef", create_revision=2, mod_revision=3, version=1, lease=-5)
    response = pb.RangeResponse(header=HEADER, kvs=[value, pb.KeyValue(key=b"a")], more=True)
    assert encode_response(response).decode() == (
        f'{{"header":{HEADER_TEXT},"kvs":['
        '{"key":"/+8=","create_revision":"2","mod_revision":"3","version":"1","lease":"-5"},'
        '{"key":"YQ=="}],"more":true}'
    )
    assert encode_response(pb.RangeResponse()) == b"{}"


@pytest.mark.parametrize("missing", [None, *pb.KeyValue.DESCRIPTOR.fields_by_name])
def test_specialized_encoders_match_the_generic_one(missing: str | None) -> None:
    value = pb.KeyValue(key=b"a", create_revision=2, mod_revision=3, version=4, value=b"b", lease=5)
    header = pb.ResponseHeader(cluster_id=1, member_id=2, revision=3, raft_term=4)
    if missing:
        value.ClearField(missing)
        index = list(pb.KeyValue.DESCRIPTOR.fields_by_name).index(missing) % 4
        header.ClearField(pb.ResponseHeader.DESCRIPTOR.fields[index].name)
    response = pb.PutResponse(header=header, prev_kv=value)
    assert encode_response(response) == b'{"header":%b,"prev_kv":%b}' % (
        encode_response(header),
        encode_response(value),
    )


def test_field_names_are_unchanged_and_strings_minimally_escaped() -> None:
    member = pb.Member(ID=7, name='a"\n\u00e9', peerURLs=["http://a:1"], isLearner=True)
    alarm = pb.AlarmMember(memberID=1, alarm="NOSPACE")
    assert encode_response(member).decode() == (
        '{"ID":"7","name":"a\\"\\n\u00e9","peerURLs":["http://a:1"],"isLearner":true}'
    )
    assert encode_response(alarm) == b'{"memberID":"1","alarm":"NOSPACE"}'


def test_empty_transaction_result_is_kept() -> None:
    """Clients check which member of the oneof is present."""
    done = pb.ResponseOp(response_range=pb.RangeResponse())
    response = pb.TxnResponse(succeeded=True, responses=[done])
    assert encode_response(response) == b'{"succeeded":true,"responses":[{"response_range":{}}]}'


# --- Errors ---


@pytest.mark.parametrize(
    ("code", "status"),
    [
        (1, 408), (2, 500), (3, 400), (4, 504), (5, 404), (6, 409), (7, 403), (8, 429), (9, 400),
        (10, 409), (11, 400), (12, 501), (13, 500), (14, 503), (15, 500), (16, 401),
    ],
)  # fmt: skip
def test_errors_have_an_http_status_and_both_message_fields(
    client: TestClient, service: RecordingService, code: int, status: int
) -> None:
    """APISIX reads ``error``; other clients read ``message``."""
    service.error = server_error(Code(code), "why")
    response = post(client, "/v3/kv/put")
    assert response.status_code == status
    assert response.headers["content-type"] == "application/json"
    assert response.text == (
        f'{{"error":"etcdserver: why","message":"etcdserver: why","code":{code}}}'
    )
    ended = post(client, "/v3/lease/keepalive", "{}")
    assert ended.status_code == status
    error = ended.json["error"]
    assert (error["grpc_code"], error["http_code"], error["message"]) == (
        code, status, "etcdserver: why",
    )  # fmt: skip
    assert error["http_status"]


# --------------------------------------------------------------------------- streams


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    """Yield a server with the scripted service."""
    with serving(kind=FakeGatewayServer, stall_timeout=2) as running:
        yield running


def http_post(path: str, body: str) -> bytes:
    """Encode an HTTP POST request."""
    head = f"POST {path} HTTP/1.1\r\nHost: h\r\nContent-Length: {len(body)}\r\n\r\n"
    return (head + body).encode()


def read_until(client: Client, end: bytes) -> bytes:
    """Read until the received bytes end with ``end``."""
    received = b""
    while not received.endswith(end):
        piece = client.sock.recv(1 << 16)
        assert piece, received
        received += piece
    return received


def create(key: bytes) -> str:
    """Return the JSON that creates a watch on a key."""
    return json.dumps({"create_request": {"key": b64encode(key).decode()}})


@pytest.mark.system
def test_each_stream_response_is_one_chunk_and_the_connection_is_reusable(server: Server) -> None:
    with server.client() as client:
        for _ in range(2):
            client.send(http_post("/v3/lease/keepalive", '{"ID":5} {"ID":"7"}'))
            head, _, body = read_until(client, b"\r\n0\r\n\r\n").partition(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 200 OK\r\n")
            assert b"\r\nTransfer-Encoding: chunked" in head
            assert b"\r\nContent-Type: application/json" in head
            assert body == (
                b'20\r\n{"result":{"ID":"5","TTL":"5"}}\n\r\n'
                b'20\r\n{"result":{"ID":"7","TTL":"5"}}\n\r\n0\r\n\r\n'
            )


@pytest.mark.system
def test_empty_keepalive_body_gets_an_empty_stream(server: Server) -> None:
    with server.client() as client:
        client.send(http_post("/v3/lease/keepalive", ""))
        assert read_until(client, b"\r\n0\r\n\r\n").startswith(b"HTTP/1.1 200 OK\r\n")


@pytest.mark.system
def test_error_after_the_status_line_is_the_last_chunk(server: Server) -> None:
    with server.client() as client:
        client.send(http_post("/v3/lease/keepalive", '{"ID":5}{"ID":0}{"ID":5}'))
        head, _, body = read_until(client, b"\r\n0\r\n\r\n").partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 OK\r\n")
    assert body.count(b"result") == 1
    assert (
        b'{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: no leader",'
        b'"http_status":"Service Unavailable"}}\n\r\n0\r\n\r\n'
    ) in body


@pytest.mark.system
def test_watch_outlives_its_request_body_and_ends_on_disconnect(server: Server) -> None:
    client = server.client()
    client.send(http_post("/v3/watch", create(b"a") + create(b"b")))
    response = read_until(client, b'"watch_id":"1","created":true}}\n\r\n')
    assert response.endswith(
        b'\r\n\r\n1c\r\n{"result":{"created":true}}\n\r\n'
        b'2b\r\n{"result":{"watch_id":"1","created":true}}\n\r\n'
    )
    ended = f"INFO {WATCH_ENDED}: b"
    client.sock.settimeout(0.3)
    with pytest.raises(TimeoutError):
        client.sock.recv(1)
    assert ended not in server.log
    client.sock.close()
    eventually("the watch has ended", lambda: server.log.count(ended) == 1)


@pytest.mark.system
@pytest.mark.parametrize(
    ("key", "last"),
    [(b"end", b""), (b"bug", b'{"error":{"grpc_code":13,"http_code":500,"message":"internal')],
)
def test_watch_ended_by_the_node_reveals_no_internal_details(
    server: Server, key: bytes, last: bytes
) -> None:
    with server.client() as client:
        client.send(http_post("/v3/watch", create(key)))
        response = read_until(client, b"\r\n0\r\n\r\n")
        assert response.startswith(b"HTTP/1.1 200 OK\r\n")
        assert last in response
        assert b"secret" not in response
        assert b"Connection: close" not in response
        assert client.exchange(http_post("/v3/kv/put", "")).status == 200


@pytest.mark.system
@pytest.mark.parametrize(
    "request_bytes",
    [
        http_post("/v3/watch", create(b"end")).replace(b"Host:", b"Connection: close\r\nHost:"),
        http_post("/v3/watch", create(b"end")) + http_post("/v3/kv/put", ""),
    ],
    ids=["on request", "pipelined"],
)
def test_connection_closes_after_a_watch(server: Server, request_bytes: bytes) -> None:
    with server.client() as client:
        client.send(request_bytes)
        assert b"\r\nConnection: close\r\n" in read_until(client, b"\r\n0\r\n\r\n")
        assert client.at_end()


@pytest.mark.system
@pytest.mark.parametrize(
    ("body", "status"), [(create(b"fail"), 503), ('{"create_request": 5}', 400), ("x", 400)]
)
def test_watch_that_fails_immediately_has_an_error_status(
    server: Server, body: str, status: int
) -> None:
    response = server.exchange(http_post("/v3/watch", body))
    assert response.status == status
    assert json.loads(response.body)["error"]["http_code"] == status


@pytest.mark.system
def test_idle_watches_get_progress_except_those_of_apisix(server: Server) -> None:
    request = http_post("/v3/watch", create(b"idle"))
    user_agent = b"\r\nUser-Agent: lua-resty-http/0.16.1 (Lua) ngx_lua/10025\r\n"
    with server.client() as apisix, server.client() as other:
        apisix.send(request.replace(b"\r\n", user_agent, 1))
        read_until(apisix, b"}\n\r\n")
        other.send(request)
        for _ in range(3):
            read_until(other, b'"-1"}}\n\r\n')
        assert not select.select([apisix.sock], [], [], 0)[0]


@pytest.mark.system
def test_watcher_that_does_not_read_is_disconnected(server: Server) -> None:
    with server.client() as client:
        client.send(http_post("/v3/watch", create(b"flood")))
        assert server.exchange(http_post("/v3/kv/put", "")).status == 200
        eventually(
            "the watch has ended", lambda: server.log.count(f"INFO {WATCH_ENDED}: flood") == 1, 20
        )


@pytest.mark.system
def test_response_without_memory_is_an_unknown_outcome() -> None:
    """The request may have been a write that was applied."""

    def range_request(size_bytes: int) -> bytes:
        key = b64encode(b"large-%d" % size_bytes).decode()
        return http_post("/v3/kv/range", json.dumps({"key": key}))

    with serving(kind=FakeGrpcServer, max_responses_bytes=1) as crowded, crowded.client() as greedy:
        greedy.sock.settimeout(60)  # encoding 32 MiB is slow on a busy machine
        greedy.send(range_request(32 << 20))
        greedy.sock.recv(1)  # the rest of the response now holds the memory
        rejected = crowded.exchange(range_request(100_000))
    assert rejected.status == 503
    text = "etcdserver: request timed out"
    assert rejected.problem == {"error": text, "message": text, "code": 14}


@pytest.mark.system
def test_large_request_is_accepted(server: Server) -> None:
    value = "QUFB" * 690_000
    assert server.exchange(http_post("/v3/kv/put", json.dumps({"value": value}))).status == 200


# --- The fast path ---


@pytest.mark.system
@pytest.mark.parametrize("detour", REWRITES)
@pytest.mark.parametrize(
    "body", ["", "{}", '{"key":"YQ=="}', '{"key":5}', "x", '{"key":"YQ=="} and more']
)
def test_kv_methods_get_the_same_response_on_the_fast_path(
    server: Server, detour: Rewrite, body: str
) -> None:
    for path in ("kv/range", "kv/put", "kv/txn", "kv/deleterange"):
        request = http_post(f"/v3/{path}", body)
        with server.client() as client:
            fast, general = client.exchange(request), client.exchange(detour(request))
        assert is_fast_path(fast)
        assert not is_fast_path(general)
        assert comparable(fast) == comparable(general)


@pytest.mark.system
@pytest.mark.parametrize(
    "request_bytes",
    [
        http_post("/v3beta/kv/range", "{}"),
        http_post("/v3/kv/compaction", "{}"),
        http_post("/v3/kv/ranges", "{}"),
        http_post("/v3/kv/range?x=1", "{}"),
        http_post("/v3/kv/range", "{}").replace(b"POST", b"PUT"),
    ],
)
def test_rare_requests_do_not_take_the_fast_path(server: Server, request_bytes: bytes) -> None:
    assert not is_fast_path(server.exchange(request_bytes))
