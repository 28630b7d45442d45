"""Faults that attribute a change to the wrong client, or give it another request's message."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_TESTS = "tests/cluster/clients/test_authors.py"

AUTHORS = (
    Mutant(
        "address-as-author",
        "a write that the event loop submits is attributed to the address instead of the user",
        "api/auth/authorized_requests.py",
        "author_tag(caller.name, message)",
        "author_tag(host, message)",
        Tested(
            f"{_TESTS}::test_with_authentication_the_author_is_the_user[permissive]",
            "127.0.0.1",
        ),
    ),
    Mutant(
        "message-outlives-call",
        "a gRPC call without a message gets that of an earlier call on the same greenlet",
        "etcd/grpc/server.py",
        "current_message.set(call.head.history_message)",
        "current_message.set(call.head.history_message or current_message.get())",
        Tested(
            f"{_TESTS}::test_without_authentication_the_author_is_the_address",
            "all/plain",
        ),
    ),
)
