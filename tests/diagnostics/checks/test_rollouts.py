"""``doctor`` names failed rollouts, services and jobs to those who may read their records."""

from dataclasses import replace

import pytest

from anchor.conventions.jobs import Outcome, Progress, Record
from anchor.conventions.rollouts import BROKEN, UNHEALTHY, Attempt, Status, digest_of, encode
from tests.support.api.instance_keys import keys_of
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.diagnostics.fixing import examine, wait_for
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

ATTEMPT = Attempt("1", "web1:/a", 2, {"app/": digest_of({b"v": b"bad"})}, ["app/"])


def test_a_rollout_has_failed_from_the_death_of_a_host_until_the_keys_change(tmp_path):
    def put(key, value):
        assert node.request("PUT", f"/kv/{key}", value.encode())[0] == 200

    with running_secure_cluster(create_pki(tmp_path / "pki", "node1"), 1) as cluster:
        [node] = cluster.nodes
        admin = node.token
        owner = new_token(node, "owner", "rollouts/eu/", sees_state=True)["token"]
        other = new_token(node, "other", "rollouts/us/", sees_state=True)["token"]
        put("app/v", "bad")
        put("rollouts/eu/shop/turn/1", "")
        put("rollouts/eu/shop/attempts/1", encode(ATTEMPT))
        put("rollouts/malformed/attempts/1", encode(replace(ATTEMPT, changed=[[]])))
        wait_for(node, "rollouts", "pass")
        node.request("DELETE", "/kv/rollouts/eu/shop/turn/1")
        node.token = other
        wait_for(node, "rollouts", "warn", "you may not read all of rollouts/")
        assert "eu/shop" not in str(examine(node))
        for token in (owner, admin):
            node.token = token
            wait_for(node, "rollouts", "warn", "'rollouts/eu/shop' has failed on web1")
        put("app/v", "good")
        wait_for(node, "rollouts", "pass")
        put("rollouts/eu/shop/hosts/web2:/a", encode(Status("web2:/a", state=BROKEN)))
        wait_for(node, "rollouts", "warn", "continues without the broken host web2:/a")
        put("rollouts/eu/shop/hosts/web2:/a", encode(Status("web2:/a", UNHEALTHY, 1, "it is down")))
        wait_for(node, "rollouts", "warn", "is paused: the rollout waits for web2:/a, because it")
        put("rollouts/eu/shop/hosts/web2:/a", encode(Status("web2:/a", error="web1 has crashed")))
        wait_for(node, "rollouts", "warn", "is paused: web1 has crashed")
        put("rollouts/eu/shop/hosts/web2:/a", encode(Status("web2:/a")))
        wait_for(node, "rollouts", "pass")
        node.request("DELETE", "/kv/rollouts/eu/shop/hosts/web2:/a")
        for name in "abc":
            put(f"rollouts/{name}", "x" * 600_000)
        wait_for(node, "rollouts", "pass")

        for key, value in keys_of("db", "db1:1", "failing").items():
            put(key, value)
        wait_for(node, "services", "warn", "'db' has instances that are down: 1 failing, 0 healthy")
        failure = Progress(Outcome("web1", 0, 0, 3, "exited with 3"))
        put("jobs/mail.ticks", Record(progress=failure).encode())
        wait_for(node, "jobs", "warn", "'jobs/mail' has failed: the run on web1 exited with 3")
        node.token = other
        wait_for(node, "jobs", "warn", "may not read all of jobs/")
        assert "jobs/mail" not in str(examine(node))
        wait_for(node, "services", "warn", "may not read all of instance-states/services/ and")
