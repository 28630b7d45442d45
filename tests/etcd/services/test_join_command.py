"""The command that ``member add`` suggests for a node that does not run yet."""

import pytest

from anchor.etcd.services.members import _join_command


@pytest.mark.parametrize(
    ("host", "scheme", "flags"),
    [
        ("127.0.0.1", "http", ""),
        ("[::1]", "http", ""),
        ("localhost", "http", ""),
        ("10.0.0.4", "http", " --insecure"),
        ("host4", "http", " --insecure"),
        ("host4", "https", " --secure DIR"),
    ],
)
def test_the_command_has_the_flag_that_the_node_needs_to_start(host, scheme, flags):
    command = _join_command(f"{host}:7001", [{"address": "a:7001"}], scheme, is_learner=False)
    assert command.endswith(f" --peers a:7001{flags}")
