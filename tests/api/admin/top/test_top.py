"""The route and the subcommand on real nodes: one open, and three with TLS and users."""

import base64
import json
import socket
import termios
from contextlib import ExitStack, closing, contextmanager
from urllib.parse import quote

import grpc
import pytest

from anchor.etcd import etcd_pb2 as pb
from tests.support.cli.processes import run
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.scale import scaled
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

NDJSON = "application/x-ndjson"
BROWSER = {"Sec-Fetch-Site": "same-origin"}  # Such a request does not take the fast path.


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return create_pki(tmp_path_factory.mktemp("top") / "pki", "node1", "node2", "node3")


@pytest.fixture(scope="module")
def secure(certificates):
    with running_secure_cluster(certificates, 3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("plain"), 1) as cluster:
        yield cluster


@pytest.fixture(params=["plain", "secure"])
def nodes(request):
    return request.getfixturevalue(request.param).nodes


def send(node, method, path, body=None, headers=None, status=200):
    found, _, content = node.request(method, path, body, headers)
    assert found == status, content
    return content


def top(node, prefix="", token=None, query="limit=100"):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return json.loads(send(node, "GET", f"/top?prefix={quote(prefix)}&{query}", None, headers))


def counts(rows, name="key"):
    fields = "reads", "writes", "read_bytes", "written_bytes"
    return {row[name] + "*" * row.get("is_prefix", 0): tuple(map(row.get, fields)) for row in rows}


def await_keys(node, prefix, expected):
    """Wait until the node has counted the expected requests, and return its report."""
    requests = sum(reads + writes for reads, writes, *_ in expected.values())

    def poll():
        load = top(node, prefix)
        return sum(row["requests"] for row in load["keys"]["by_requests"]) >= requests and load

    load = eventually("all requests are counted", poll)
    assert counts(load["keys"]["by_requests"]) == expected
    return load


@contextmanager
def grpc_channel(node, certificates):
    address, options = f"127.0.0.1:{node.http_port}", [("grpc.http2.bdp_probe", 0)]
    if node.tls_context is None:
        channel = grpc.insecure_channel(address, options)
    else:
        trust = grpc.ssl_channel_credentials((certificates / "ca.crt").read_bytes())
        channel = grpc.secure_channel(address, trust, options)
    with channel:
        yield channel, [("token", node.token)] if node.token else []


def connect(node):
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
    sock.settimeout(60)
    sock.connect((node.host, node.http_port))
    if node.tls_context is None:
        return sock
    return node.tls_context.wrap_socket(sock, server_hostname=node.host)


def raw_request(node, method, target, body=b""):
    token = f"Authorization: Bearer {node.token}\r\n" if node.token else ""
    length = f"Content-Length: {len(body)}\r\n" if body else ""
    return f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n{token}{length}\r\n".encode() + body


def pipeline(node, requests):
    """Send reads without waiting for each response."""
    with closing(connect(node)) as sock:
        for start in range(0, len(requests), 100):
            batch, received = requests[start : start + 100], b""
            sock.sendall(b"".join(batch))
            while received.count(b"HTTP/1.1 ") < len(batch):
                chunk = sock.recv(1 << 16)
                assert chunk
                received += chunk


def b64(text):
    return base64.b64encode(text.encode()).decode()


def test_requests_for_a_lock_count_for_its_keys(plain):
    (node,) = plain.nodes
    holders = send(node, "GET", "/locks/holders?name=l%2Fjob")
    send(node, "GET", "/locks/wait?key=l/job/1")
    await_keys(node, "l/", {"l/job/*": (1, 0, len(holders), 0), "l/job/1": (1, 0, 0, 0)})


def test_native_requests_of_all_members_are_counted_exactly(nodes):
    first, last = nodes[0], nodes[-1]
    send(first, "PUT", "/kv/h/a%20b", b"12345")
    send(last, "PUT", "/kv/h/a%20b?ttl=600", b"1234567")
    for node in (first, last):
        send(node, "GET", "/kv/h/a%20b")
    send(first, "HEAD", "/kv/h/a%20b")
    pipeline(last, [raw_request(last, "GET", "/kv/h/a%20b")] * 10)
    send(first, "PUT", "/kv/h/x/large", b"x" * 100_000, BROWSER)
    send(first, "GET", "/kv/h/x/large")
    send(last, "GET", "/kv/h/x/large", None, BROWSER)
    send(first, "GET", "/kv/h/absent", status=404)
    send(first, "DELETE", "/kv/h/absent")
    lines = b'{"key": "h/i/1", "value": "abc"}\n{"delete": "h/i/2"}\n'
    send(first, "POST", "/kv", lines, {"Content-Type": NDJSON})
    listing = send(last, "GET", "/kv?prefix=h%2Fi/")
    export = send(last, "GET", "/kv?prefix=h/x/", None, {"Accept": NDJSON})
    send(first, "DELETE", "/kv?prefix=h/x/")
    steps = [{"put": "h/t", "value": "four"}, {"get": "h/i/1"}]
    transaction = {"if": [{"key": "h/t", "version": 0}], "then": steps}
    results = send(first, "POST", "/txn", json.dumps(transaction).encode())
    expected = {
        "h/a b": (13, 2, 12 * 7, 12),
        "h/x/large": (2, 1, 200_000, 100_000),
        "h/absent": (1, 1, 0, 0),
        "h/i/1": (1, 1, len(results), 3),
        "h/i/2": (0, 1, 0, 0),
        "h/i/*": (1, 0, len(listing), 0),
        "h/x/*": (1, 1, len(export), 0),
        "h/t": (0, 1, 0, 4),
    }
    load = await_keys(last, "h/", expected)
    assert (load["exact"], load["restricted"], load["missing"]) == (True, False, [])
    assert load["members"] == [node.node_id for node in nodes]
    assert load["keys"]["by_requests"][0]["key"] == "h/a b"
    assert [row["key"] for row in load["keys"]["by_bytes"][:2]] == ["h/x/large", "h/x/"]
    prefixes = counts(load["prefixes"]["by_requests"], "prefix")
    assert list(prefixes) == ["h/", "h/x/", "h/i/"]
    assert prefixes["h/"] == tuple(map(sum, zip(*expected.values(), strict=True)))
    clients = load["clients"]["by_requests"]
    assert sum(row["requests"] for row in clients) == load["total"]["requests"]
    identities = {(row["client"], row["user"], row["api"]) for row in clients}
    assert ("127.0.0.1", "admin" if first.token else None, "http") in identities


def test_etcd_calls_are_counted_over_grpc_and_json(nodes, certificates):
    with grpc_channel(nodes[0], certificates) as (channel, metadata):

        def call(method, request):
            stub = channel.unary_unary(f"/etcdserverpb.KV/{method}")
            return len(stub(request.SerializeToString(), timeout=60, metadata=metadata))

        call("Put", pb.PutRequest(key=b"g/k", value=b"1", prev_kv=True))
        call("Put", pb.PutRequest(key=b"g/k", value=b"123"))
        call("Put", pb.PutRequest(key=b"g/l/1", value=b"x" * 200_000))
        small = call("Range", pb.RangeRequest(key=b"g/k"))
        large = call("Range", pb.RangeRequest(key=b"g/l/1"))
        page = call("Range", pb.RangeRequest(key=b"g/l/0\0", range_end=b"g/l0"))
        call("DeleteRange", pb.DeleteRangeRequest(key=b"g/d/a", range_end=b"g/d/z"))
        put = pb.RequestOp(request_put=pb.PutRequest(key=b"g/t", value=b"four"))
        get = pb.RequestOp(request_range=pb.RangeRequest(key=b"g/k"))
        results = call("Txn", pb.TxnRequest(compare=[pb.Compare(key=b"g/t")], success=[put, get]))
        with pytest.raises(grpc.RpcError, match="lease not found"):
            call("Put", pb.PutRequest(key=b"g/failed", lease=77))
        with pytest.raises(grpc.RpcError, match="future revision"):
            call("Range", pb.RangeRequest(key=b"g/failed", revision=1 << 40))
        with pytest.raises(grpc.RpcError):
            channel.unary_unary("/etcdserverpb.KV/Put")(b"\xff", timeout=60, metadata=metadata)

    def post(path, **fields):
        body = json.dumps({name: b64(text) for name, text in fields.items()}).encode()
        return len(send(nodes[-1], "POST", f"/v3/kv/{path}", body))

    post("put", key="g/j", value="12345")
    expected = {
        "g/k": (2, 2, small + results, 4),
        "g/l/1": (1, 1, large, 200_000),
        "g/l/*": (2, 0, page + post("range", key="g/l/", range_end="g/l0"), 0),
        "g/d/*": (0, 1, 0, 0),
        "g/t": (0, 1, 0, 4),
        "g/failed": (1, 1, 0, 0),
        "g/j": (1, 1, post("range", key="g/j"), 5),
    }
    load = await_keys(nodes[-1], "g/", expected)
    user = "admin" if nodes[0].token else None
    clients = {(row["user"], row["api"]) for row in load["clients"]["by_bytes"]}
    assert {(user, "grpc"), (user, "etcd-json")} <= clients


def test_stalled_watchers_of_every_api_are_listed_until_they_leave(nodes, certificates):
    node = nodes[0]
    create = pb.WatchCreateRequest(key=b"w/", range_end=b"w0")
    as_json = json.dumps({"create_request": {"key": b64("w/k")}}).encode()
    with ExitStack() as stack:
        for request in (("GET", "/watch?prefix=w/"), ("POST", "/v3/watch", as_json)):
            sock = stack.enter_context(closing(connect(node)))
            sock.sendall(raw_request(node, *request))
            assert sock.recv(15) == b"HTTP/1.1 200 OK"
        channel, metadata = stack.enter_context(grpc_channel(node, certificates))
        requests = iter([pb.WatchRequest(create_request=create).SerializeToString()])
        stream = channel.stream_stream("/etcdserverpb.Watch/Watch")(requests, metadata=metadata)
        next(stream)
        assert top(node, "w/")["watchers"] == []

        def write_until_all_are_behind():
            send(node, "PUT", "/kv/w/k", b"x" * 900_000)
            watchers = top(nodes[-1], "w/")["watchers"]
            return len(watchers) == 3 and watchers

        watchers = eventually("the watchers are behind", write_until_all_are_behind)
        assert {(row["api"], row["key"], row["is_prefix"]) for row in watchers} == {
            ("http", "w/", True),
            ("grpc", "w/", True),
            ("etcd-json", "w/k", False),
        }
        assert {(row["member"], row["client"]) for row in watchers} == {("node1", "127.0.0.1")}
        assert all(row["behind_revisions"] > 0 for row in watchers)
        seconds = [row["behind_seconds"] for row in watchers]
        assert seconds == sorted(seconds, reverse=True)
        if node.token:
            (seen,) = top(node, token=new_token(node, "watcher", "w/k")["token"])["watchers"]
            assert (seen["key"], seen["client"], seen["user"]) == ("w/k", None, None)
        else:
            printed = cli(node, "w/").stdout.decode()
            assert "w/*  127.0.0.1 (grpc) on node1" in printed.partition("SLOWEST WATCHERS")[2]
        revision = int(node.request("GET", "/kv?prefix=none")[1]["X-Revision"])
        while pb.WatchResponse.FromString(next(stream)).header.revision < revision:
            pass
        # The others may catch up too, if the kernel enlarges their sockets' buffers.
        eventually(
            "the stream has caught up",
            lambda: all(row["api"] != "grpc" for row in top(node, "w/")["watchers"]),
        )
    eventually("the others have left", lambda: not top(node, "w/")["watchers"])


def test_a_user_sees_only_what_it_may_read(secure, certificates):
    node = secure.nodes[0]
    token = new_token(node, "ann", "r/mine/")["token"]
    as_ann = {"Authorization": f"Bearer {token}"}
    send(node, "PUT", "/kv/r/mine/k", b"secret value", as_ann)
    send(node, "PUT", "/kv/r/theirs/k", b"12", as_ann, status=403)
    send(node, "PUT", "/kv/r/anonymous", b"1", {"Authorization": "Bearer wrong"}, status=401)
    put = pb.PutRequest(key=b"r/mine/anonymous").SerializeToString()
    with grpc_channel(node, certificates) as (channel, _), pytest.raises(grpc.RpcError):
        channel.unary_unary("/etcdserverpb.KV/Put")(put, timeout=60)
    body = json.dumps({"key": b64("r/mine/anonymous")}).encode()
    send(node, "POST", "/v3/kv/put", body, {"Authorization": "wrong"}, status=401)
    listing = send(node, "GET", "/kv?prefix=r/")
    expected = {"r/mine/k": (0, 1, 0, 12), "r/theirs/k": (0, 1, 0, 2)}
    everything = await_keys(node, "r/", expected | {"r/*": (1, 0, len(listing), 0)})
    clients = {(row["user"], row["api"]) for row in everything["clients"]["by_requests"]}
    assert {("ann", "http"), (None, "grpc"), (None, "etcd-json")} <= clients
    assert not any(secret in json.dumps(everything) for secret in (token, "secret value"))
    load = top(secure.nodes[1], token=token)
    assert (load["restricted"], load["total"], load["clients"]) == (True, None, None)
    assert [row["key"] for row in load["keys"]["by_requests"]] == ["r/mine/k"]
    assert [row["prefix"] for row in load["prefixes"]["by_bytes"]] == ["r/mine/"]
    monitor = top(node, token=new_token(node, "monitor", sees_state=True)["token"])
    assert monitor["total"]["requests"] >= 4
    assert monitor["clients"]["by_requests"]
    assert monitor["keys"] == monitor["prefixes"] == {"by_requests": [], "by_bytes": []}
    send(node, "GET", "/top", None, {"Authorization": "Bearer wrong"}, status=401)


def test_a_member_that_is_down_is_named(secure, certificates):
    leader = secure.leader()
    follower = next(node for node in secure.nodes if node is not leader)
    send(leader, "PUT", "/kv/down/k", b"1")
    await_keys(leader, "down/", {"down/k": (0, 1, 0, 1)})
    follower.pause()
    try:
        printed = cli(leader, "down/", f"--ca={certificates}/ca.crt").stdout.decode()
    finally:
        follower.resume()
    assert "on 2 members" in printed
    assert f"{follower.node_id} is not included: no response" in printed
    assert "down/k" in printed
    eventually("it is back", lambda: not any(top(node)["missing"] for node in secure.nodes))


def test_a_hot_key_is_found_among_many_cold_ones(tmp_path):
    rounds = scaled(3000)
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        targets = [f"/kv/cold/{n}/{'x' * 300}" if n % 3 else "/kv/hot" for n in range(3 * rounds)]
        pipeline(node, [raw_request(node, "GET", target) for target in targets])

        def poll():
            load = top(node)
            return load["total"]["requests"] > 0.7 * len(targets) and load

        load = eventually("the requests are counted", poll)
    assert not load["exact"]
    hottest = load["keys"]["by_requests"][0]
    assert (hottest["key"], hottest["reads"]) == ("hot", pytest.approx(rounds, rel=0.5))
    assert load["prefixes"]["by_requests"][0]["prefix"] == "cold/"


def test_invalid_parameters_are_rejected(plain):
    for query, text in {
        "limit=0": "limit is '0'; give a whole number from 1 to 100",
        "seconds=1m": "seconds is '1m'; give a whole number from 5 to 60",
        "by=bytes": "there is no parameter 'by'",
    }.items():
        assert (
            text in json.loads(send(plain.nodes[0], "GET", f"/top?{query}", status=400))["detail"]
        )


def endpoint(node):
    return f"--endpoints=http{'s' * bool(node.token)}://127.0.0.1:{node.http_port}"


def cli(node, *arguments):
    result = run(
        "top", *arguments, endpoint(node), **{"ANCHOR_TOKEN": node.token} if node.token else {}
    )
    assert result.returncode == 0, result.stderr
    return result


def test_the_subcommand_prints_tables_or_json(plain):
    (node,) = plain.nodes
    for target in ("c/%1B[2J%0A%FF", "c/%1B[2J%0A%FF", "c/" + quote("€" * 100)):
        send(node, "PUT", f"/kv/{target}", b"x" * (2048 if "%E2" in target else 1))
    lines = cli(node, "--once", "c/").stdout.decode().splitlines()
    assert lines[0].startswith("Last ")
    assert lines[2].split() == ["REQ/S", "READS", "WRITES", "READ", "WRITTEN", "KEYS"]
    assert lines[3].split()[1:] == ["0", "2", "0", "B", "2", "B", r"c/\x1b[2J\n\xff"]
    assert lines[4].endswith("2.0 KiB  c/" + "€" * 84 + "...")
    assert cli(node, "--by=bytes", "--limit=1", "c/").stdout.decode().count("2.0 KiB  c/€") == 1
    keys = json.loads(cli(node, "--json", "c/").stdout)["keys"]["by_requests"]
    assert (keys[0]["key_encoding"], keys[1]["truncated"]) == ("base64", True)


def test_the_live_view_follows_the_load_and_survives_an_outage(plain):
    (node,) = plain.nodes
    arguments = "top", "live/", "--seconds=60", "--timeout=1s", endpoint(node)
    outdated_size = {"COLUMNS": "200", "LINES": "24"}
    with Terminal(*arguments, size=(80, 16), **outdated_size) as terminal:
        terminal.shows("by requests")
        for number in range(30):
            send(node, "PUT", f"/kv/live/{number:02}{'x' * 100}", b"x" * number)
        terminal.shows("live/00x")
        assert "live/29" not in terminal.text
        terminal.type("b")
        terminal.shows("live/29x")
        assert terminal.text.startswith("Last ")
        assert "CLIENTS" in terminal.text
        node.pause()
        try:
            terminal.shows("Retrying")
        finally:
            node.resume()
        terminal.shows("by bytes")
        terminal.type("q")
        assert terminal.end() == 0
        assert termios.tcgetattr(terminal._theirs) == terminal.modes
