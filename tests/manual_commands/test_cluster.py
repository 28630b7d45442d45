"""The cluster has the past that it claims, and what was stored in that past still works."""

import json

import pytest

from tests.manual_commands.cluster import LOCKS, PASSWORD

pytestmark = pytest.mark.extended


def test_the_keys_leases_and_passwords_from_etcd_work_on_every_member(past, shell):
    for node in past.nodes:
        app, root = (
            f"etcdctl --endpoints {node.url} --user {user}:{PASSWORD}" for user in ("app", "root")
        )
        assert shell.run(f"{app} get app/x") == "app/x\nfrom-etcd"
        shell.run(f"{app} get /legacy/config", code=1)
        assert "permission denied" in shell.errors
        (key,) = json.loads(shell.run(f"{root} get /legacy/leader -w json"))["kvs"]
        assert key["mod_revision"] == 7
        assert "/legacy/leader" in shell.run(f"{root} lease timetolive --keys {key['lease']:x}")


def test_a_role_from_etcd_can_be_shown_and_revoked(shell):
    assert "role app" in shell.run("./anchor.pyz user show app")
    role = "etcdctl --endpoints localhost:8002 role"
    assert "prefix app/" in shell.run(f"{role} get app")
    shell.run(f"{role} revoke-permission app --prefix app/")
    shell.log_in("app")
    shell.run("./anchor.pyz get app/x", code=1)
    assert "forbidden" in shell.errors


def test_the_replacement_has_the_history_of_all_locks(past, shell):
    shell.log_in("jobs")
    assert shell.run("./anchor.pyz log nightly/ | grep -c ' jobs '") == str(2 * LOCKS)
    assert shell.run("./anchor.pyz locks") == ""
    past.wait_until_caught_up()
