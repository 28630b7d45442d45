"""Faults by which somebody passes for a node, or for another one."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

ENCRYPTION = (
    Mutant(
        "client-passes-for-a-node",
        "whoever has a user's certificate could vote, and write to the log",
        "security/names.py",
        "if uri.startswith(NODE_URI)",
        'if uri.startswith("urn:anchor:")',
        Tested("tests/security/test_names.py::test_a_users_certificate_is_no_nodes"),
    ),
    Mutant(
        "speaks-for-another-node",
        "one node whose key is stolen could speak for the leader",
        "transport/peer_auth.py",
        "not covers_node(nodes, sender)",
        "not nodes",
        Tested(
            "tests/transport/test_admission.py::test_certificate_must_cover_the_sender",
            "DID NOT RAISE",
        ),
    ),
)
