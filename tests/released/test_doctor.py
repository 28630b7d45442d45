"""``doctor`` in a cluster that still has members of the last release."""

import pytest

from anchor.cli.options.options import NODE_OPTIONS
from anchor.diagnostics.checks.configuration import ADDED_SETTINGS
from tests.support.cluster.processes import running_cluster
from tests.support.diagnostics.fixing import EXPECTED, examine, problems_in, wait_for
from tests.support.released.running import only_last

pytestmark = [pytest.mark.system, only_last]


def test_only_the_settings_that_both_versions_know_are_compared(tmp_path, sources):
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        old, new = cluster.nodes
        new.stop()
        new.sources = None
        new.start()
        cluster.wait_until_healthy()
        wait_for(new, "members", "pass")
        document = examine(new)
        assert not document["missing"]
        checks = {finding["check"] for finding in problems_in(document)}
        versions = {node.status()["version"] for node in cluster.nodes}
        mixed = {"versions"} if len(versions) > 1 else set()
        assert checks == EXPECTED | mixed | {"spare_members"}, problems_in(document)

        new.stop()
        new.start(ANCHOR_REMOVE_DEAD_AFTER="1h")
        cluster.wait_until_healthy()
        finding = wait_for(
            new, "settings", "warn", f"--remove-dead-after is unset on {old.node_id}"
        )
        assert not [name for name in ADDED_SETTINGS if name in finding["command"]]


def test_doctor_knows_every_flag_that_a_release_lacks(sources):
    """Otherwise a fix could start a member of that release with such a flag."""
    [path] = sources.glob("anchor/cli/*/options.py")
    text = path.read_text()
    assert {each.name for each in NODE_OPTIONS if f'"{each.name}"' not in text} <= ADDED_SETTINGS
