"""The identities in a certificate's URIs."""

from __future__ import annotations

from anchor.security.names import ANY_NODE, covers_node, nodes_in, user_in

NODE, ANY, BOB = "urn:anchor:node:a", "urn:anchor:node:*", "urn:anchor:user:bob"


def test_user_and_foreign_uris_name_no_node() -> None:
    assert nodes_in([BOB, "urn:anchor:user:node:a", "urn:anchor:nodes:a", "https://a"]) == set()
    assert nodes_in([NODE, ANY]) == {"a", ANY_NODE}


def test_node_uris_or_several_users_name_no_user() -> None:
    assert user_in([BOB]) == "bob"
    assert user_in([NODE]) == user_in([NODE, BOB]) == user_in([BOB, BOB + "2"]) == user_in([]) == ""


def test_a_certificate_covers_its_node_ids_or_any_node() -> None:
    assert covers_node(nodes_in([NODE]), "a")
    assert not covers_node(nodes_in([NODE]), "ab")
    assert not covers_node(nodes_in([BOB]), "bob")
    assert covers_node(nodes_in([ANY]), "node9")
