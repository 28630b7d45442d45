"""A voter that a release has removed automatically."""

import pytest

from tests.cluster.membership import get_json, is_removed
from tests.support.cluster.processes import running_cluster
from tests.support.released.running import upgrade_after_full_stop
from tests.support.released.versions import VERSION_0_7
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


@pytest.mark.parametrize("released", [VERSION_0_7], ids=str)
def test_a_removed_voter_rejoins_after_the_upgrade(tmp_path, sources):
    with running_cluster(tmp_path, 3, "--remove-dead-after=3s", sources=sources) as cluster:
        one, _, three = cluster.nodes
        three.kill_and_wait()
        eventually("it is removed", lambda: (get_json(one, "/members") or {}).get("vacancies"))
        three.start()
        eventually("it reports its removal", lambda: is_removed(three))
        upgrade_after_full_stop(cluster)
        eventually("it votes", lambda: (get_json(one, "/members") or {}).get("vacancies") == [])
