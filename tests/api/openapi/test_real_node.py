"""A real node's responses match its OpenAPI document, which may not omit any of their parts.

By default, schemathesis sends each operation's examples and boundary values. With ``TEST_SCALE``
above 1, it does so for every variant of the document on both nodes, and adds random requests and
sequences of requests.
"""

from __future__ import annotations

import json
from contextlib import closing
from itertools import islice

import pytest

from tests.api.openapi.contract import validate
from tests.api.openapi.variants import VARIANTS, variant
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.scale import scaled
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.extended

JSON, NDJSON = "application/json", "application/x-ndjson"
FLAGS = ("--slow-threshold=1ms",)
SECURE_TAGS = {"users", "issuers"}
BINARY = {"key_encoding": "base64", "encoding": "base64"}


@pytest.fixture(params=["open", "secure"])
def node(request, tmp_path):
    """A node with binary, expiring, changed and deleted keys, and a lock."""
    if request.param == "open":
        running = running_cluster(tmp_path, 1, *FLAGS)
    else:
        running = running_secure_cluster(create_pki(tmp_path / "pki", "node1"), 1, *FLAGS)
    with running as cluster:
        (node,) = cluster.nodes
        node.ca = str(tmp_path / "pki" / "ca.crt") if node.token else True
        node.document = json.loads(node.request("GET", "/openapi.json")[2])
        session = open_session(node)
        for method, target, value in (
            ("PUT", "/kv/app/flag", b"off"),
            ("PUT", "/kv/app/flag?ttl=24h", b"on"),
            ("PUT", "/kv/app/%FF/%FE", b"\xff"),
            ("PUT", "/kv/app/old", b""),
            ("DELETE", "/kv/app/old", None),
            ("PUT", f"/kv/jobs/a/{session[:16].lstrip('0')}?session={session}", b"me"),
        ):
            assert node.request(method, target, value, {"X-Message": "a reason"})[0] == 200
        yield node
        assert "Traceback" not in node.log_path.read_text()


def open_session(node):
    return fetch(node, "POST", "/sessions", {"ttl_seconds": 86400})[0]["session"]


def fetch(node, method, target, body=None, accept=JSON, lines=None):
    """Send a request and return the documents in its response, which must match their schema."""
    with closing(node.connection(RESPONSE_SECONDS)) as connection:
        token = {"Authorization": f"Bearer {node.token}"} if node.token else {}
        connection.request(method, target, body and json.dumps(body), {"Accept": accept, **token})
        response = connection.getresponse()
        media_type = response.headers["Content-Type"]
        texts = [*islice(response, lines)] if media_type == NDJSON else [response.read()]
    route = "/kv/{key}" if target.startswith("/kv/") else target.partition("?")[0]
    described = node.document["paths"][route][method.lower()]["responses"][str(response.status)]
    if route == "/kv/{key}" and response.status == 200:  # only its description links to the schema
        schema = {"$ref": "#/components/schemas/KeyValue"}
    else:
        schema = described["content"][media_type]["schema"]
    documents = [*map(json.loads, texts)]
    for each in documents:
        validate(each, schema)
    return documents


def test_responses_with_all_their_optional_parts_match(node):
    """Generated requests would seldom reach these."""
    for target, expected in {
        "/kv/app/flag": "seconds_left",
        "/kv/app/%FF/%FE": "base64",
        "/kv/app/old?at=now": "deleted_revision",
        "/kv?values=true": "session",
        "/kv?prefix=app/&delimiter=/": "prefix",
        "/history?values=true": "previous",
        "/diff?from=2": "changed",
        "/locks": "holders",
        "/sessions": "seconds_left",
        "/du?prefix=app/": "prefix_encoding",
        "/top": "written_bytes",
        "/doctor?reports=true": "reports",
        "/events": "election",
    }.items():
        assert expected in str(fetch(node, "GET", target)), target
    assert fetch(node, "GET", "/kv", accept=NDJSON)
    assert len(fetch(node, "GET", "/watch?since=1&previous=true", lines=6)) == 6
    operations = [{"put": "/w==", "value": "/w==", **BINARY}, {"get": "app/flag"}, {"get": "none"}]
    assert fetch(node, "POST", "/txn", {"then": [*operations, {"delete": "x"}]})[0]["succeeded"]
    bench = {"duration_seconds": 0.2, "clients": 1}
    assert fetch(node, "POST", "/bench", bench, NDJSON)[-1]["cleaned_up"]
    large = node.request(
        "POST", "/kv", b'{"key": "n", "value": ""}\n' * 2000, {"Content-Type": NDJSON}
    )
    assert large[0] == 200
    assert fetch(node, "GET", "/slow")[0]["requests"]


@pytest.mark.timeout(scaled(1800))
def test_generated_requests_get_the_described_responses(node):
    from tests.api.openapi.generated_requests import Findings, run_schemathesis  # noqa: PLC0415

    is_secure, is_long, findings = bool(node.token), scaled(1) > 1, Findings()
    for number in range(VARIANTS) if is_long else [is_secure * (VARIANTS - 1)]:
        document = variant(node.document, number, open_session(node))
        if is_long:
            phases = dict.fromkeys(("examples", "coverage", "fuzzing", "stateful"), True)
            phases["coverage"] = lambda tag: is_secure or tag not in SECURE_TAGS
        else:  # The nodes share the work. Only the secure one has the routes for users.
            phases = {"examples": True, "coverage": lambda tag: (tag in SECURE_TAGS) == is_secure}
        run_schemathesis(node, document, phases, scaled(5), findings)
    print(f"responses by status: {dict(findings.statuses)}")
    assert not findings.failures, str(findings)
    assert findings.statuses[200] > 20
    assert node.request("PUT", "/kv/still-serving", b"")[0] == 200
