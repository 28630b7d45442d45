"""A blocked name, and the load test, in a cluster that has a member of 0.11.0."""

import json
import time

import pytest

from tests.cluster.harness.secure import new_token
from tests.released import test_issuers
from tests.released.running import restart, run_subcommand
from tests.released.test_issuers import CORP, expect_statuses
from tests.released.versions import RELEASED

mixed, anchor = test_issuers.mixed, test_issuers.anchor

pytestmark = pytest.mark.parametrize("released", [RELEASED[10]], ids=str)


def test_an_old_member_ignores_a_block_keeps_it_and_can_lift_it(tmp_path, mixed, anchor):
    new, old = mixed.nodes
    keys = f"--keys={tmp_path / 'keys.json'}"
    anchor(new, "issuer", "add", "corp", CORP.url, "--audience=anchor", keys)
    anchor(new, "user", "grant", "corp/ops", "--admin")
    for name, node in ("ann", new), ("bob", new), ("cy", old):
        anchor(node, "user", "remove", f"corp:{name}")
    ann, bob, cy = (
        CORP.token(sub=name, groups=["ops"], iat=int(time.time()) + 5)
        for name in ("ann", "bob", "cy")
    )
    expect_statuses(mixed, ann, [401, 200])
    assert "blocked" not in anchor(old, "user", "list")
    assert "use an upgraded node" in anchor(old, "user", "unblock", "corp:ann", code=3)
    anchor(old, "user", "grant", "corp:bob", "--state")
    assert old.request("GET", "/snapshot")[0] == 200

    restart(old, None)
    mixed.wait_until_healthy()
    for token, status in (ann, 401), (bob, 200), (cy, 200):
        expect_statuses(mixed, token, [status, status])
    assert json.loads(old.request("GET", "/users")[2])["blocked"] == ["corp:ann"]


def test_bench_lets_no_old_member_choose_a_prefix(tmp_path, mixed):
    old = mixed.nodes[1]
    (token := tmp_path / "token").write_text(new_token(old, "shop", "shop/")["token"])
    connection = f"--endpoints=127.0.0.1:{old.http_port}", f"--ca={tmp_path / 'secure/ca.crt'}"
    done = run_subcommand(None, "bench", "--dry-run", *connection, f"--token-file={token}")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"no permission to write" in done.stderr
