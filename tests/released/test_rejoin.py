"""A voter that a release has removed automatically."""

import pytest

from tests.cluster.membership import get_json, is_removed
from tests.cluster.processes import running_cluster
from tests.released.versions import VERSION_0_7
from tests.support.waiting import eventually


@pytest.mark.parametrize("released", [VERSION_0_7], ids=str)
def test_a_removed_voter_rejoins_after_the_upgrade(tmp_path, sources):
    with running_cluster(tmp_path, 3, "--remove-dead-after=3s", sources=sources) as cluster:
        one, two, three = cluster.nodes
        three.kill_and_wait()
        eventually("it is removed", lambda: (get_json(one, "/members") or {}).get("vacancies"))
        three.start()
        eventually("it reports its removal", lambda: is_removed(three))
        three.stop()
        three.sources = None
        three.start()
        eventually("it is rejected", lambda: "rejected the join" in str(get_json(three, "/events")))
        for node in (one, two):
            node.stop()
            node.sources = None
            node.start()
        eventually("it votes", lambda: (get_json(one, "/members") or {}).get("vacancies") == [])
        cluster.wait_until_healthy()
