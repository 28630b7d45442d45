"""Faults in TLS authentication."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

TLS = (
    Mutant(
        "certificate-outlives-its-user",
        "a lost certificate works again when its user's name is used again",
        "api/auth/user_admin.py",
        "changes | removal_records(changes, int(time.time() * 1000))",
        "changes",
        Tested(
            "tests/api/auth/test_removed_users.py::test_a_removal_revokes_only_earlier_certificates"
        ),
    ),
    Mutant(
        "user-certificate-accepted-as-node",
        "a user certificate allows voting and appending to the log",
        "security/names.py",
        "if uri.startswith(NODE_URI)",
        'if uri.startswith("urn:anchor:")',
        Tested("tests/security/test_names.py::test_user_and_foreign_uris_name_no_node"),
    ),
    Mutant(
        "node-impersonation",
        "a stolen node key allows impersonating the leader",
        "transport/peer_auth.py",
        "not covers_node(nodes, sender)",
        "not nodes",
        Tested(
            "tests/transport/test_peer_auth.py::test_certificate_must_cover_the_sender",
            "DID NOT RAISE",
        ),
    ),
    Mutant(
        "renewed-key-owned-by-root",
        "the node's user cannot read a key that root has renewed",
        "security/private_files.py",
        "os.fchown(file.fileno(), previous.st_uid, previous.st_gid)",
        "pass",
        Tested(
            "tests/security/test_private_files.py"
            "::test_the_node_owns_its_files_during_and_after_a_renewal_by_root"
        ),
    ),
)
