"""Browser requests are allowed from the node's own pages and typed URLs, not from other sites."""

from __future__ import annotations

import pytest
from falcon.testing import TestClient

from anchor.api.app import create_app
from anchor.api.http.origin_policy import OriginPolicy
from anchor.node.node import Node
from tests.api.problems import problem
from tests.support.api.http_samples import ADDRESS, LOCAL, PLAIN_HTTP, TYPED
from tests.support.api.serving import Client, Server
from tests.support.api.stores import NodeStore
from tests.support.api.users import as_plain_node

EVIL, TOOLS = "https://evil.example", "https://tools.example"

LINK = TYPED | {"Sec-Fetch-Site": "cross-site", "Referer": f"{EVIL}/"}
FRAME = LINK | {"Sec-Fetch-Dest": "iframe"}
FORM = LINK | {"Origin": EVIL, "Content-Type": "application/x-www-form-urlencoded"}
IMAGE = {
    "Accept": "image/avif,image/webp,*/*;q=0.8",
    "Accept-Language": "en",
    "Sec-Fetch-Dest": "image",
    "Sec-Fetch-Mode": "no-cors",
    "Sec-Fetch-Site": "cross-site",
}
SCRIPT = {
    "Accept": "*/*",
    "Accept-Language": "en",
    "Origin": EVIL,
    "Sec-Fetch-Dest": "empty",
    "Sec-Fetch-Mode": "cors",
    "Sec-Fetch-Site": "cross-site",
}
NEIGHBOUR = SCRIPT | {"Origin": "http://localhost:3000", "Sec-Fetch-Site": "same-site"}
OWN = SCRIPT | {"Origin": "http://localhost:8001", "Sec-Fetch-Site": "same-origin"}
SANDBOX = SCRIPT | {"Origin": "null"}
PLAIN_SCRIPT = PLAIN_HTTP | {"Origin": EVIL}
PLAIN_OWN = PLAIN_HTTP | {"Origin": "http://10.0.0.1:8001"}
SOCKET = PLAIN_HTTP | {
    "Origin": EVIL,
    "Connection": "Upgrade",
    "Upgrade": "websocket",
    "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
    "Sec-WebSocket-Version": "13",
}
NODE_JS = {"accept": "*/*", "accept-language": "*", "sec-fetch-mode": "cors", "user-agent": "node"}


@pytest.fixture
def store(shared_node: Node) -> NodeStore:
    """Return a store with one key."""
    store = NodeStore(shared_node)
    TestClient(create_app(as_plain_node(store))).simulate_put("/kv/k", body=b"1")
    return store


def node(store: NodeStore) -> TestClient:
    """Return a client of a node with one configured host name and one allowed origin."""
    origin_policy = OriginPolicy(
        ["Node1.lan", "0.0.0.0"],  # noqa: S104 - only a name
        [TOOLS],
        lambda: {"a.example", "*.svc.local"},
    )
    return TestClient(create_app(as_plain_node(store), origin_policy=origin_policy))


@pytest.mark.costly
@pytest.mark.parametrize(
    ("method", "path", "host", "headers", "status"),
    [
        ("GET", "/kv/k", LOCAL, TYPED, 200),
        ("GET", "/kv/k", ADDRESS, PLAIN_HTTP, 200),
        ("GET", "/status", LOCAL, LINK, 200),
        ("GET", "/kv/k", LOCAL, LINK, 403),  # a value would download, an error would render
        ("GET", "/status", LOCAL, FRAME, 403),
        ("GET", "/", LOCAL, LINK, 302),
        ("GET", "/ui", LOCAL, LINK, 302),
        ("GET", "/ui/", LOCAL, LINK, 200),
        ("GET", "/", LOCAL, FRAME, 403),
        ("GET", "/ui/", LOCAL, FRAME, 403),
        ("GET", "/ui/", "evil.example", TYPED, 403),
        ("GET", "/ui/main.js", LOCAL, SCRIPT, 403),
        ("POST", "/leader", LOCAL, FORM, 403),
        ("POST", "/status", LOCAL, LINK, 403),
        ("GET", "/kv/k", LOCAL, IMAGE, 403),
        ("GET", "/status", LOCAL, IMAGE, 403),
        ("GET", "/kv/k", LOCAL, SCRIPT, 403),
        ("PUT", "/kv/k", LOCAL, SCRIPT, 403),
        ("POST", "/kv/k", LOCAL, SCRIPT | {"Content-Type": "text/plain"}, 403),
        ("PUT", "/kv/k", LOCAL, NEIGHBOUR, 403),
        ("PUT", "/kv/k", LOCAL, SANDBOX, 403),
        ("PUT", "/kv/k", LOCAL, OWN, 200),
        ("PUT", "/kv/k", ADDRESS, PLAIN_SCRIPT, 403),
        ("PUT", "/kv/k", ADDRESS, PLAIN_HTTP | {"Origin": "null"}, 403),
        ("PUT", "/kv/k", ADDRESS, PLAIN_OWN, 200),
        ("GET", "/watch", ADDRESS, SOCKET, 403),
        ("OPTIONS", "/kv/k", LOCAL, SCRIPT | {"Access-Control-Request-Method": "PUT"}, 403),
        ("PUT", "/kv/k", ADDRESS, PLAIN_HTTP | {"Origin": TOOLS}, 200),
        ("PUT", "/kv/k", LOCAL, SCRIPT | {"Origin": TOOLS}, 200),
        ("PUT", "/kv/k", LOCAL, SCRIPT | {"Origin": f"{TOOLS}.evil.example"}, 403),
        ("PUT", "/kv/k", LOCAL, SCRIPT | {"Origin": f"{TOOLS}:444"}, 403),
    ],
)
def test_cross_site_requests_are_rejected_without_effect(
    store: NodeStore, method: str, path: str, host: str, headers: dict[str, str], status: int
) -> None:
    before = store.values[b"k"]
    response = node(store).simulate_request(
        method, path, headers=headers | {"Host": host}, body=b"2" if method == "PUT" else b""
    )
    assert response.status_code == status
    if status == 403 and path in {"/", "/ui/"}:
        assert response.text.startswith("anchor does not serve its console at this address: ")
    elif status == 403:
        assert problem(response) == (403, "foreign_page")
        assert store.values[b"k"] == before
        assert "access-control-allow-origin" not in response.headers


@pytest.mark.costly
@pytest.mark.parametrize(
    ("host", "status"),
    [
        (LOCAL, 200),
        ("LocalHost.", 200),
        (ADDRESS, 200),
        ("10.0.0.1", 200),
        ("[::1]:8001", 200),
        ("node1.lan:9", 200),
        ("a.example:8001", 200),
        ("node7.svc.local:8001", 200),
        ("tools.example", 200),
        ("evil.example:8001", 403),
        ("a.node7.svc.local", 403),
        ("svc.local", 403),
        ("localhost.evil.example", 403),
        ("10.0.0.1.evil.example", 403),
        ("1", 403),
    ],
)
def test_browsers_must_use_a_known_host_name(store: NodeStore, host: str, status: int) -> None:
    """This prevents DNS rebinding. Programs may use any name."""
    for fields in (
        PLAIN_HTTP,
        PLAIN_HTTP | {"Accept-Language": "*"},
        PLAIN_HTTP | {"Accept-Language": ""},
        TYPED,
    ):
        response = node(store).simulate_get("/kv/k", headers=fields | {"Host": host})
        assert response.status_code == status
    program = node(store).simulate_put("/kv/k", headers={"Host": host}, body=b"2")
    assert program.status_code == 200
    assert node(store).simulate_get("/kv/k", headers=NODE_JS | {"Host": host}).text == "2"


def test_only_allowed_origins_get_cors_headers(store: NodeStore) -> None:
    """They get them on errors too."""
    client = node(store)
    headers = SCRIPT | {"Origin": TOOLS, "Host": LOCAL}
    preflight = headers | {
        "Access-Control-Request-Method": "PUT",
        "Access-Control-Request-Headers": "authorization,if-match",
    }
    allowed = client.simulate_options("/kv/k", headers=preflight)
    assert (allowed.status_code, allowed.content) == (204, b"")
    assert "PUT" in allowed.headers["access-control-allow-methods"].split(", ")
    for name in ("Authorization", "If-Match", "X-Session", "Content-Type"):
        assert name in allowed.headers["access-control-allow-headers"].split(", ")
    responses = [
        allowed,
        *(client.simulate_get(f"/kv/{key}", headers=headers) for key in ("k", "no")),
    ]
    for response in responses:
        assert response.headers["access-control-allow-origin"] == TOOLS
        assert "Origin" in response.headers["vary"].split(", ")
        assert "ETag" in response.headers["access-control-expose-headers"].split(", ")
    hidden = client.simulate_get("/kv/k", headers=PLAIN_HTTP | {"Host": ADDRESS})
    assert hidden.headers["cross-origin-resource-policy"] == "same-origin"


def test_programs_get_no_cors_headers(store: NodeStore) -> None:
    names = {name.lower() for name in node(store).simulate_get("/kv/k").headers}
    assert not {name for name in names if name.startswith(("access-control", "cross-origin"))}


@pytest.mark.system
@pytest.mark.parametrize(
    "line",
    [
        b"PUT /kv/page HTTP/1.1",
        b"PUT /kv/page HTTP/1.0",
        b"PUT /kv/page?ttl=15s HTTP/1.1",
        b"POST /kv HTTP/1.1",
        b"POST /txn HTTP/1.1",
        b"POST /v3/kv/put HTTP/1.1",
        b"POST /v3/lease/grant HTTP/1.1",
        b"POST /v3beta/watch HTTP/1.1",
        b"POST http://h/kv/page HTTP/1.1",
        b"BREW /kv/page HTTP/1.1",
    ],
)
@pytest.mark.parametrize(
    "fields",
    [
        b"Origin: https://evil.example",
        b"origin: null",
        b"Sec-Fetch-Site: cross-site",
        b"Accept-Language: en\r\nHost: evil.example",
        b"Content-Type: text/plain\r\nOrigin: https://evil.example\r\nTE: trailers",
    ],
)
def test_no_request_path_bypasses_the_origin_check(
    client: Client, server: Server, line: bytes, fields: bytes
) -> None:
    """Not even after a program has sent the same request."""
    host = b"" if b"Host" in fields else b"Host: localhost\r\n"
    request = b"%b\r\n%b%bContent-Length: 2\r\n\r\n{}"
    if b"PUT /kv/page HTTP/1.1" in line:
        assert client.exchange(request % (line, host or b"Host: h\r\n", b"")).status == 200
    response = server.exchange(request % (line, host, fields + b"\r\n"))
    assert response.status == 403
    assert response.problem["code"] == "foreign_page"


@pytest.mark.system
def test_node_js_is_treated_as_a_program(client: Client) -> None:
    """Its ``fetch`` sends some browser headers, but still takes the fast path."""
    fields = "".join(f"{name}: {value}\r\n" for name, value in NODE_JS.items()).encode()
    response = client.exchange(
        b"PUT /kv/k HTTP/1.1\r\nHost: a.b\r\n%bContent-Length: 0\r\n\r\n" % fields
    )
    assert response.status == 200
    assert "cross-origin-resource-policy" not in response.headers
