"""The parser for a node's usual response heads agrees with ``http.client``."""

import itertools

import pytest

from anchor.client.http import framing

FIELDS = (
    "Content-Length: 5", "content-length: 0", "Transfer-Encoding: chunked", "Connection: close",
    "Transfer-Encoding: gzip", "Connection: keep-alive", "X-Revision: 7",
)  # fmt: skip


def parsed(head):
    received = bytearray(head + b"rest")
    result = framing.take_head(received, "GET", ended=False)
    return result._replace(headers=result.headers.items()), received


@pytest.mark.parametrize("status", [200, 201, 204, 304, 404, 412, 503])
def test_both_parsers_read_a_head_alike(status, monkeypatch):
    heads = [
        "\r\n".join((f"HTTP/1.1 {status} Some Reason", *fields, "\r\n")).encode()
        for count in range(4)
        for fields in itertools.product(FIELDS, repeat=count)
    ]
    results = [*map(parsed, heads)]
    monkeypatch.setattr(framing, "_take_usual_head", lambda _: None)
    assert results == [*map(parsed, heads)]
