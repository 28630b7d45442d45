"""``doctor`` in a cluster that still has members of a release."""

import json
import tarfile

import pytest

from anchor.settings import NEWEST_PROTOCOL
from tests.cluster.processes import running_cluster
from tests.diagnostics.doctor.fixing import EXPECTED, apply, doctor, problems_in, wait_for
from tests.released.versions import RELEASED


@pytest.mark.parametrize("released", RELEASED[:2], ids=str)  # the later ones have doctor
def test_an_older_member_is_found_and_upgraded_by_the_command(tmp_path, sources):
    with running_cluster(tmp_path, 2, sources=sources) as cluster:
        old, new = cluster.nodes
        done = doctor(cluster.nodes, "--json")
        [finding] = json.loads(done.stdout)["findings"]
        assert (done.returncode, finding["check"], finding["result"]) == (1, "versions", "fail")

        new.stop()
        new.sources = None
        new.start()
        cluster.wait_until_healthy()
        finding = wait_for(new, "versions", "warn")
        done = doctor([old], "--json", "--bundle", tmp_path / "bundle.tar.gz")
        document = json.loads(done.stdout)
        checks = {finding["check"] for finding in problems_in(document)}
        assert (done.returncode, checks) == (0, EXPECTED | {"versions", "spare_members"})
        assert [(each["id"], each["error"]) for each in document["missing"]] == [
            ("node1", "unsupported")
        ]
        with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
            names = {name.partition("/members/node1/")[2] for name in bundle.getnames()}
        assert names >= {"status.json", "metrics.txt", "events.json"}

        apply(finding, cluster)
        wait_for(new, "versions", "pass", f"protocol {NEWEST_PROTOCOL}")
