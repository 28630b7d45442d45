"""The Node.js sample shares its settings and its lock with Python programs, through failures."""

from __future__ import annotations

import json
import re

import pytest

from anchor.client import Key, Locked
from tests.packaging.shop import EXAMPLES, running_site
from tests.support.cluster.secure import new_token
from tests.support.programs.conda import require_package
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

LOCK = "shop/migration"
SAMPLE = EXAMPLES / "shop.mjs"
HOLDER = f"""
import {{ once }} from "node:events";
import {{ withLock }} from {json.dumps(SAMPLE.as_uri())};
await withLock("{LOCK}", async (token, signal) => {{
  console.log("holding", token);
  await once(process.stdin, "data", {{ signal }});
}});
console.log("released");
"""


@pytest.fixture
def node():
    return require_package("nodejs=26") / "node"


@pytest.fixture
def site(tmp_path):
    with running_site(tmp_path) as running:
        created = new_token(running.cluster.leader(), "shop", "common/", "prod/shop/", "shop/")
        (tmp_path / "shop.token").write_text(created["token"])
        yield running


def settings(greeting, pool):
    return f'{{"greeting":"{greeting}","pool":{pool}}}'


def wait_for_renewal(admin, behind):
    """Wait until the time that is left to the waiting client has grown."""
    seen = []

    def has_grown():
        entries = admin.keys(f"{LOCK}/").entries
        seen.extend(each.seconds_left for each in entries if each.create_revision > behind)
        return seen[-1] > min(seen) + 1

    eventually("the waiting client renews its session", has_grown)


def test_it_follows_layered_settings_through_a_crash_and_a_freeze(node, site):
    admin, first = site.admin, site.cluster.leader()
    filler = (b'{"key": "common/a%d", "value": ""}\n' % n for n in range(1000))
    admin.load(filler)  # The settings are on the second page.
    for key, value in {"common/greeting": "hi", "common/db/pool": "1"}.items():
        admin.put(key, value)
    admin.put("prod/shop/db/pool", "2")
    sample = site.start(node, SAMPLE)
    sample.shows(settings("hi", 2))

    admin.put("prod/shop/db/pool", "many")
    sample.shows("keeping the last good settings")
    first.kill_and_wait()
    admin.txn(then=[Key("common/greeting").put("ho"), Key("prod/shop/db/pool").put("3")])
    sample.shows(settings("ho", 3))

    first.start()
    site.cluster.wait_until_healthy()
    next(each for each in site.cluster.nodes if each is not first).pause()  # the sample's next node
    admin.delete("prod/shop/db/pool")
    sample.shows(settings("ho", 1))
    shown = dict.fromkeys(re.findall(r"^\{.*", sample.output, re.MULTILINE))
    assert list(shown) == [settings("hi", 2), settings("ho", 3), settings("ho", 1)]


def test_it_shares_a_lock_with_python_through_a_failover_and_reports_a_loss(node, site):
    admin, command = site.admin, (node, "--input-type=module", "--eval", HOLDER)
    with admin.lock(LOCK, ttl=120) as lock:
        token = lock.token
        holder = site.start(*command)
        site.wait_until_queued(LOCK, holder)
        site.cluster.leader().kill_and_wait()
        for _ in range(2):  # The new leader may cause the first.
            wait_for_renewal(admin, behind=token)
        assert "holding" not in holder.output
    holder.shows("holding")
    assert int(re.search(r"holding (\d+)", holder.output)[1]) > token
    with pytest.raises(Locked):
        admin.lock(LOCK, wait=0).acquire()
    holder.process.communicate(b"done\n", timeout=60)
    assert "released" in holder.output
    assert not admin.keys(f"{LOCK}/").entries

    holder = site.start(*command)
    holder.shows("holding")
    admin.delete_prefix(f"{LOCK}/")
    holder.shows(f"the lock {LOCK} was lost")
    assert "released" not in holder.output

    holder = site.start(*command)
    holder.shows("holding")
    site.cluster.kill_all()
    holder.shows("no renewal succeeded")
