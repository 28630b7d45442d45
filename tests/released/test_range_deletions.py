"""Version 0.5.0 copied the values of a range deletion into one record; this version does not."""

import json
from pathlib import Path
from random import Random

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.support.cluster.erasing import write
from tests.support.released.running import single_node, start
from tests.support.released.versions import VERSION_0_5

pytestmark = pytest.mark.system

KEYS, VALUE_BYTES = 100, 20_000


def bytes_read(node):
    return int(Path(f"/proc/{node._pids()[1]}/io").read_text().split()[1])


@pytest.mark.parametrize("released", [VERSION_0_5], ids=str)
def test_a_released_deletion_is_read_without_loading_it_for_each_key(tmp_path, released, sources):
    values = [Random(number).randbytes(VALUE_BYTES) for number in range(KEYS)]
    with single_node(tmp_path / "node", sources, released.protocol) as node:
        for number, value in enumerate(values):
            write(node, "PUT", f"p/{number}", value)
        revision = node.status()["revision"]
        assert node.request("DELETE", "/kv?prefix=p/")[0] == 200
        node.stop()
        start(node, None, NEWEST_PROTOCOL)
        before = bytes_read(node)
        for number, value in enumerate(values):
            assert node.request("GET", f"/kv/p/{number}?revision={revision}")[2] == value
            body = node.request("GET", f"/history?key=p/{number}&since={revision}")[2]
            assert len(json.loads(body)["changes"]) == 1
        # The margin is for imports and the scrub.
        assert bytes_read(node) - before < 15 * KEYS * VALUE_BYTES
