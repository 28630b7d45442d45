"""The JSON gateway: paths, decoding, encoding, errors and streams."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import TYPE_CHECKING, Any

import pytest
from falcon.testing import Result, TestClient

from anchor.api.app import create_app
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError, server_error
from anchor.etcd.gateway import MAX_MESSAGE_BYTES, PATHS, encode_response, parse_request
from anchor.etcd.methods import METHODS
from tests.api.fakes import FakeStore
from tests.api.serving import eventually, serving
from tests.api.test_two_paths import DETOURS, comparable, is_short
from tests.etcd.door_serving import DoorServer
from tests.etcd.gateway_serving import EtcdServer
from tests.etcd.obedient import LEFT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.message import Message

    from tests.api.serving import Client, Server
    from tests.api.test_two_paths import Detour

HEADER = pb.ResponseHeader(cluster_id=2**64 - 1, member_id=1, revision=2**53 + 1, raft_term=3)
HEADER_TEXT = (
    '{"cluster_id":"18446744073709551615","member_id":"1",'
    '"revision":"9007199254740993","raft_term":"3"}'
)


class Answering:
    """A fake service that records requests and returns preset responses or an error."""

    def __init__(self) -> None:
        self.asked: list[Message] = []
        self.answers: list[Message] = []
        self.error: EtcdError | None = None

    def __getattr__(self, name: str) -> Callable[..., Any]:
        (streams,) = {call.is_streaming for call in METHODS.values() if call.name == name}
        return self._stream if streams else self._answer

    def _answer(self, request: Message) -> Message:
        self.asked.append(request)
        if self.error is not None:
            raise self.error
        return self.answers[0]

    def _stream(self, requests: Iterator[Message], send: Callable[[Message], None]) -> None:
        for request in requests:
            self.asked.append(request)
            if self.answers:
                send(self.answers.pop(0))
            elif self.error is not None:
                raise self.error


@pytest.fixture
def service() -> Answering:
    """Return the fake service."""
    return Answering()


@pytest.fixture
def client(service: Answering) -> TestClient:
    """Return a client of a gateway to the fake service."""
    return TestClient(create_app(FakeStore(), etcd=service))


def post(client: TestClient, path: str, body: object = None) -> Result:
    """Send a POST with a text or JSON body."""
    text = body if isinstance(body, str | bytes) or body is None else json.dumps(body)
    return client.simulate_post(path, body=text)


# --------------------------------------------------------------------------- paths


def test_each_call_is_at_its_path(client: TestClient, service: Answering) -> None:
    """Under both prefixes, and at the legacy lease paths."""
    service.answers = [pb.PutResponse(header=HEADER)]
    assert {call.name for call in PATHS.values()} == {call.name for call in METHODS.values()}
    assert {"kv/lease/revoke", "kv/lease/timetolive", "kv/lease/leases"} <= PATHS.keys()
    for path, call in PATHS.items():
        for prefix in () if call.is_streaming else ("/v3/", "/v3beta/"):
            answer = post(client, prefix + path)
            assert (answer.status_code, answer.text) == (200, f'{{"header":{HEADER_TEXT}}}')
            assert answer.headers["content-type"] == "application/json"
            assert service.asked.pop() == call.request_type()


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/v3alpha/kv/range", 404),  # removed in etcd 3.4
        ("/v3/kv/range/", 404),
        ("/v3/kv", 404),
        ("/v3/", 404),
        ("/v3/cluster/member/add", 501),
        ("/v3/lock/lock", 501),
    ],
)
def test_what_is_not_there_is_told_from_what_never_was(
    client: TestClient, path: str, status: int
) -> None:
    assert post(client, path).status_code == status


def test_calls_are_posted(client: TestClient) -> None:
    answer = client.simulate_get("/v3/kv/range")
    assert (answer.status_code, answer.headers["allow"]) == (405, "POST")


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
        ('{"sort_order": 77}', pb.RangeRequest(sort_order=77)),  # type: ignore[arg-type]
        ('{"key": null, "limit": null}', pb.RangeRequest()),
        ('{"no_such": {"deep": [1.5, null]}, "limit": 1}', pb.RangeRequest(limit=1)),
        ('{"key": "YQ"}', pb.RangeRequest(key=b"a")),
        ('{"key": "_-8="}', pb.RangeRequest(key=b"\xff\xef")),
        ('{"key": "YWFh\\nYWFh\\n"}', pb.RangeRequest(key=b"aaaaaa")),
        ('{"limit": 1} and more', pb.RangeRequest(limit=1)),
    ],
)  # fmt: skip
def test_requests_are_read_as_etcd_reads_them(body: str, request_: pb.RangeRequest) -> None:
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
def test_what_makes_no_sense_is_refused(client: TestClient, service: Answering, body: str) -> None:
    answer = post(client, "/v3/kv/range", body)
    assert (answer.status_code, answer.json["code"]) == (400, Code.INVALID_ARGUMENT)
    assert not service.asked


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
    with pytest.raises(EtcdError) as refused:
        parse_request(pb.RangeRequest, body.encode())
    assert refused.value.text == f"invalid request: {reason}"


def test_a_refusal_names_fields_within_fields() -> None:
    body = b'{"success": [{"requestPut": {"key": "*"}}]}'
    with pytest.raises(EtcdError, match="request: success: requestPut: key: it is not base64"):
        parse_request(pb.TxnRequest, body)


def test_numbers_without_a_sign_have_64_bits_too() -> None:
    largest = str(2**64 - 1).encode()
    assert parse_request(pb.AlarmRequest, b'{"memberID": %b}' % largest).memberID == 2**64 - 1
    with pytest.raises(EtcdError):
        parse_request(pb.AlarmRequest, b'{"memberID": "-1"}')


def test_what_a_transaction_does_is_there_even_if_it_is_empty() -> None:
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
def test_what_is_nested_too_deep_is_refused(depth: int) -> None:
    """Other members could not parse such a request."""
    body = b'{"success":[{"request_txn":' * depth + b"{}" + b"}]}" * depth
    with pytest.raises(EtcdError) as refused:
        parse_request(pb.TxnRequest, body)
    assert refused.value.code == Code.INVALID_ARGUMENT


def test_as_deep_as_others_read_is_not_too_deep() -> None:
    depth = 40
    body = b'{"success":[{"request_txn":' * depth + b"{}" + b"}]}" * depth
    read = parse_request(pb.TxnRequest, body)
    assert pb.TxnRequest.FromString(read.SerializeToString()) == read
    many = b'{"success":[%b]}' % b",".join([b'{"request_put":{"key":"YQ=="}}'] * 128)
    assert len(parse_request(pb.TxnRequest, many).success) == 128
    with pytest.raises(EtcdError, match="too many operations in txn request"):
        parse_request(pb.TxnRequest, many.replace(b"[", b"[{},"))


def test_a_request_that_is_too_large_is_refused(client: TestClient, service: Answering) -> None:
    """The limit applies to the protobuf size; a far larger body is not even read."""
    service.answers = [pb.PutResponse()]
    for size, status in ((MAX_MESSAGE_BYTES // 4 * 3, 200), (MAX_MESSAGE_BYTES, 429)):
        assert post(client, "/v3/kv/put", {"value": "AAAA" * (size // 3)}).status_code == status
    answer = post(client, "/v3/kv/put", {"value": "A" * 2 * MAX_MESSAGE_BYTES})
    assert (answer.status_code, answer.json["code"]) == (429, Code.RESOURCE_EXHAUSTED)


# --- Responses ---


def test_answers_are_written_as_etcd_writes_them() -> None:
    value = pb.KeyValue(key=b"\xff\xef", create_revision=2, mod_revision=3, version=1, lease=-5)
    answer = pb.RangeResponse(header=HEADER, kvs=[value, pb.KeyValue(key=b"a")], more=True)
    assert encode_response(answer).decode() == (
        f'{{"header":{HEADER_TEXT},"kvs":['
        '{"key":"/+8=","create_revision":"2","mod_revision":"3","version":"1","lease":"-5"},'
        '{"key":"YQ=="}],"more":true}'
    )
    assert encode_response(pb.RangeResponse()) == b"{}"


@pytest.mark.parametrize("missing", [None, *pb.KeyValue.DESCRIPTOR.fields_by_name])
def test_keys_are_written_in_one_way(missing: str | None) -> None:
    value = pb.KeyValue(key=b"a", create_revision=2, mod_revision=3, version=4, value=b"b", lease=5)
    header = pb.ResponseHeader(cluster_id=1, member_id=2, revision=3, raft_term=4)
    if missing:
        value.ClearField(missing)
        place = list(pb.KeyValue.DESCRIPTOR.fields_by_name).index(missing) % 4
        header.ClearField(pb.ResponseHeader.DESCRIPTOR.fields[place].name)
    answer = pb.PutResponse(header=header, prev_kv=value)
    assert encode_response(answer) == b'{"header":%b,"prev_kv":%b}' % (
        encode_response(header),
        encode_response(value),
    )


def test_names_stay_what_they_are() -> None:
    member = pb.Member(ID=7, name='a"\n\u00e9', peerURLs=["http://a:1"], isLearner=True)
    alarm = pb.AlarmMember(memberID=1, alarm="NOSPACE")
    assert encode_response(member).decode() == (
        '{"ID":"7","name":"a\\"\\n\u00e9","peerURLs":["http://a:1"],"isLearner":true}'
    )
    assert encode_response(alarm) == b'{"memberID":"1","alarm":"NOSPACE"}'


def test_what_a_transaction_did_is_told_even_if_that_is_nothing() -> None:
    """Clients check which member of the oneof is present."""
    done = pb.ResponseOp(response_range=pb.RangeResponse())
    answer = pb.TxnResponse(succeeded=True, responses=[done])
    assert encode_response(answer) == b'{"succeeded":true,"responses":[{"response_range":{}}]}'


# --- Errors ---


@pytest.mark.parametrize(
    ("code", "status"),
    [
        (1, 408), (2, 500), (3, 400), (4, 504), (5, 404), (6, 409), (7, 403), (8, 429), (9, 400),
        (10, 409), (11, 400), (12, 501), (13, 500), (14, 503), (15, 500), (16, 401),
    ],
)  # fmt: skip
def test_errors_have_a_status_and_say_it_twice(
    client: TestClient, service: Answering, code: int, status: int
) -> None:
    """APISIX reads ``error``; other clients read ``message``."""
    service.error = server_error(Code(code), "why")
    answer = post(client, "/v3/kv/put")
    assert answer.status_code == status
    assert answer.headers["content-type"] == "application/json"
    assert answer.text == (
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
    with serving(kind=EtcdServer, stall_timeout=2) as running:
        yield running


def question(path: str, body: str) -> bytes:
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


def test_each_answer_is_a_chunk_of_its_own(server: Server) -> None:
    with server.client() as client:
        for _ in range(2):
            client.send(question("/v3/lease/keepalive", '{"ID":5} {"ID":"7"}'))
            head, _, body = read_until(client, b"\r\n0\r\n\r\n").partition(b"\r\n\r\n")
            assert head.startswith(b"HTTP/1.1 200 OK\r\n")
            assert b"\r\nTransfer-Encoding: chunked" in head
            assert b"\r\nContent-Type: application/json" in head
            assert body == (
                b'20\r\n{"result":{"ID":"5","TTL":"5"}}\n\r\n'
                b'20\r\n{"result":{"ID":"7","TTL":"5"}}\n\r\n0\r\n\r\n'
            )


def test_who_asks_for_nothing_is_answered_nothing(server: Server) -> None:
    with server.client() as client:
        client.send(question("/v3/lease/keepalive", ""))
        assert read_until(client, b"\r\n0\r\n\r\n").startswith(b"HTTP/1.1 200 OK\r\n")


def test_what_fails_later_is_the_last_chunk(server: Server) -> None:
    with server.client() as client:
        client.send(question("/v3/lease/keepalive", '{"ID":5}{"ID":0}{"ID":5}'))
        head, _, body = read_until(client, b"\r\n0\r\n\r\n").partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 200 OK\r\n")
    assert body.count(b"result") == 1
    assert (
        b'{"error":{"grpc_code":14,"http_code":503,"message":"etcdserver: no leader",'
        b'"http_status":"Service Unavailable"}}\n\r\n0\r\n\r\n'
    ) in body


def test_a_watch_ends_when_its_client_leaves(server: Server) -> None:
    client = server.client()
    client.send(question("/v3/watch", create(b"a") + create(b"b")))
    answer = read_until(client, b'"watch_id":"1","created":true}}\n\r\n')
    assert answer.endswith(
        b'\r\n\r\n1c\r\n{"result":{"created":true}}\n\r\n'
        b'2b\r\n{"result":{"watch_id":"1","created":true}}\n\r\n'
    )
    ended = f"INFO {LEFT}: b"
    client.sock.settimeout(0.3)
    with pytest.raises(TimeoutError):
        client.sock.recv(1)
    assert ended not in server.log
    client.sock.close()
    assert eventually(lambda: server.log.count(ended) == 1)


@pytest.mark.parametrize(
    ("key", "last"),
    [(b"end", b""), (b"bug", b'{"error":{"grpc_code":13,"http_code":500,"message":"something')],
)
def test_a_watch_that_the_node_ends_says_why(server: Server, key: bytes, last: bytes) -> None:
    with server.client() as client:
        client.send(question("/v3/watch", create(key)))
        answer = read_until(client, b"\r\n0\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
        assert last in answer
        assert b"secret" not in answer
        assert client.at_end()


@pytest.mark.parametrize(
    ("body", "status"), [(create(b"fail"), 503), ('{"create_request": 5}', 400), ("x", 400)]
)
def test_a_watch_that_fails_at_once_says_so_in_its_status(
    server: Server, body: str, status: int
) -> None:
    answer = server.ask(question("/v3/watch", body))
    assert answer.status == status
    assert json.loads(answer.body)["error"]["http_code"] == status


def test_who_does_not_read_is_given_up(server: Server) -> None:
    with server.client() as client:
        client.send(question("/v3/watch", create(b"flood")))
        assert server.ask(question("/v3/kv/put", "")).status == 200
        assert eventually(lambda: server.log.count(f"INFO {LEFT}: flood") == 1, 20)


def test_nobody_hears_that_nothing_was_done_where_an_answer_has_no_room() -> None:
    """The request may have been a write that was applied."""

    def ask(size_bytes: int) -> bytes:
        key = b64encode(b"large-%d" % size_bytes).decode()
        return question("/v3/kv/range", json.dumps({"key": key}))

    with serving(kind=DoorServer, max_responses_bytes=1) as crowded, crowded.client() as greedy:
        greedy.send(ask(32 << 20))
        greedy.sock.recv(1)  # the rest of the response now holds the memory
        refused = crowded.ask(ask(100_000))
    assert refused.status == 503
    text = "etcdserver: request timed out"
    assert refused.problem == {"error": text, "message": text, "code": 14}


def test_a_large_request_arrives_whole(server: Server) -> None:
    value = "QUFB" * 690_000
    assert server.ask(question("/v3/kv/put", json.dumps({"value": value}))).status == 200


# --- The fast path ---


@pytest.mark.parametrize("detour", DETOURS)
@pytest.mark.parametrize(
    "body", ["", "{}", '{"key":"YQ=="}', '{"key":5}', "x", '{"key":"YQ=="} and more']
)
def test_calls_made_often_take_the_short_path_to_the_same_answer(
    server: Server, detour: Detour, body: str
) -> None:
    for path in ("kv/range", "kv/put", "kv/txn", "kv/deleterange"):
        asked = question(f"/v3/{path}", body)
        with server.client() as client:
            short, long = client.ask(asked), client.ask(detour(asked))
        assert is_short(short)
        assert not is_short(long)
        assert comparable(short) == comparable(long)


@pytest.mark.parametrize(
    "request_bytes",
    [
        question("/v3beta/kv/range", "{}"),
        question("/v3/kv/compaction", "{}"),
        question("/v3/kv/ranges", "{}"),
        question("/v3/kv/range?x=1", "{}"),
        question("/v3/kv/range", "{}").replace(b"POST", b"PUT"),
    ],
)
def test_rare_requests_do_not_take_the_fast_path(server: Server, request_bytes: bytes) -> None:
    assert not is_short(server.ask(request_bytes))
