"""Faults that attribute a change to the wrong client, or give it another request's message."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Tested

_TESTS = "tests/cluster/clients/test_authors.py"

AUTHORS = (
    Mutant(
        "address-as-author",
        "a write that the event loop submits is attributed to the address instead of the user",
        "api/auth/authorized_store.py",
        "author_tag(caller.name, message)",
        "author_tag(host, message)",
        Tested(
            f"{_TESTS}::test_with_authentication_the_author_is_the_user[one-process-permissive]",
            "127.0.0.1",
        ),
    ),
    Mutant(
        "message-outlives-call",
        "a gRPC call without a message gets that of an earlier call on the same greenlet",
        "etcd/grpc/server.py",
        "current_message.set(call.history_message)",
        "current_message.set(call.history_message or current_message.get())",
        Tested(
            f"{_TESTS}::test_without_authentication_the_author_is_the_address[one-process]",
            "all/plain",
        ),
    ),
    Mutant(
        "split-group-has-one-author",
        "the writes of a frontend that are submitted one by one all get the first one's author",
        "api/frontend/backend.py",
        "request.authors[position]",
        "request.authors[0]",
        Tested(
            "tests/api/frontend/test_backend.py::test_the_writes_of_a_split_group_keep_their_authors",
            "bob",
        ),
    ),
)
