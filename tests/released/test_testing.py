"""``anchor.testing`` runs a released server."""

from __future__ import annotations

import sys

import pytest

from anchor.testing import Node
from tests.released.versions import SINCE_PROTOCOL_5
from tests.testing.support import script


@pytest.mark.parametrize("released", SINCE_PROTOCOL_5, ids=str)
def test_a_released_server_runs_as_a_node(sources, tmp_path):
    server = script(tmp_path / "server", f'cd {sources}\nexec {sys.executable} -m anchor "$@"')
    with Node(binary=server) as node:
        node.client().put("a", "1")
        assert node.client().get("a") == b"1"
