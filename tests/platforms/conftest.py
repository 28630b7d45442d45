"""Real nodes for clients in other processes."""

import pytest

from anchor.security.names import ADMIN_TOKEN_FILE, CA_FILE
from anchor.testing import Node
from tests.support.security.pki import create_pki


@pytest.fixture(scope="module", params=["plaintext", "TLS"])
def server(request, tmp_path_factory):
    """A node's URL, and the environment variables that its clients need."""
    flags, variables = [], {}
    if request.param == "TLS":
        secure = create_pki(tmp_path_factory.mktemp("pki") / "secure", "node1")
        flags = ["--secure", secure / "node1"]
        variables = {"ANCHOR_CA": secure / CA_FILE, "ANCHOR_TOKEN_FILE": secure / ADMIN_TOKEN_FILE}
    with Node(flags=flags) as node:
        yield node.url, variables
