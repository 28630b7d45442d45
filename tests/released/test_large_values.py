"""Large values pass between a released member and a new one, whose frames differ in size."""

from random import Random

import pytest

from tests.cluster.processes import running_cluster
from tests.released.running import restart
from tests.released.versions import RELEASED

pytestmark = pytest.mark.parametrize("released", RELEASED[-1:], ids=str)


def test_large_values_are_forwarded_and_replicated_between_versions(tmp_path, sources):
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        restart(cluster.nodes[0], None)
        cluster.wait_until_healthy()
        for writer, reader in (cluster.nodes, cluster.nodes[::-1]):
            for size in (20_000, 65_536, 1_000_000):
                value, path = Random(size).randbytes(size), f"/kv/{writer.http_port}-{size}"
                assert writer.request("PUT", path, value)[0] in {200, 201}
                assert reader.request("GET", path)[2] == value
