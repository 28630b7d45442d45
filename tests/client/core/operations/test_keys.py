"""``Client.keys``."""

from __future__ import annotations

import pytest

from anchor.client import Client, KeyPage, ListedKey, Refused
from tests.support.client.fakes import FakeNode, json_reply

PAGE = {
    "entries": [
        {"key": "a b", "key_encoding": "utf-8", "mod_index": 5, "version": 2, "size_bytes": 9},
        {"prefix": "/y8=", "key_encoding": "base64"},
    ],
    "next": "/y8=",
    "next_encoding": "base64",
}


def test_page_with_binary_keys_and_prefix_groups_is_parsed() -> None:
    with FakeNode(json_reply(PAGE)) as node, Client(node.endpoint) as client:
        page = client.keys("a +/", after=b"a\xff", limit=2, delimiter="/", consistency="stale")
    listed = ListedKey(b"a b", mod_index=5, version=2, size_bytes=9)
    assert page == KeyPage((listed, ListedKey(b"\xff/", is_prefix=True)), next=b"\xff/")
    (seen,) = node.seen
    assert seen.target == "/kv?prefix=a+%2B%2F&after=a%FF&limit=2&delimiter=%2F"
    assert seen.headers["X-Consistency"] == "stale"


def test_malformed_page_raises_refused() -> None:
    entry = {"key": "a", "key_encoding": "utf-8", "mod_index": 5, "version": 2, "size_bytes": 9}
    for body in (
        {},
        {"entries": [{"key": 1}], "next": None},
        {"entries": [], "next": "a"},
        {"entries": [{**entry, "version": float("inf")}], "next": None},
        {"entries": [{**entry, "ends": ["seconds_left"]}], "next": None},
    ):
        with (
            FakeNode(json_reply(body)) as node,
            Client(node.endpoint) as client,
            pytest.raises(Refused, match="not_anchor"),
        ):
            client.keys()
