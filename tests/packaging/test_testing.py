"""``anchor.testing`` runs the built file."""

from __future__ import annotations

from anchor.testing import Node


def test_anchor_binary_names_the_server(pyz, monkeypatch):
    monkeypatch.setenv("ANCHOR_BINARY", str(pyz))
    with Node() as node:
        node.client().put("a", "1")
        assert node.client().get("a") == b"1"
        assert node._server.command[-1] == str(pyz.absolute())
