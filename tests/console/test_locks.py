"""The locks and sessions of the Locks view."""

import base64
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from anchor.client import Client
from tests.console.clusters import post
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.console.tabs import MARKUP, assert_fits

pytestmark = pytest.mark.extended


@pytest.fixture
def enqueue():
    """Return a function that adds a client to a lock's queue and returns its session's number."""
    with ExitStack() as stack:

        def add(node, name, value="", token="", ttl_seconds=600):
            session = post(node, "/sessions", {"ttl_seconds": ttl_seconds}, token)["session"]
            stack.callback(node.request, "DELETE", f"/sessions/{session}")
            path = f"/kv/{quote(name)}/{session[:16]}?session={session}"
            assert node.request("PUT", path, value.encode())[0] == 200
            return session[:16]

        yield add


def rows_of(page, lock):
    group = page.get_by_role("rowgroup", name=lock, exact=True)
    return group.get_by_role("row").filter(has=page.get_by_role("timer"))


def names(page):
    return page.locator(".locks-name a")


def test_the_queue_of_a_lock_follows_its_clients(tabs, cluster):
    node = cluster.nodes[0]
    page = tabs.open(node, "locks?prefix=queue/")
    expect(page.get_by_text("No matching locks")).to_be_visible()
    with Client(f"{node.host}:{node.http_port}") as client, ThreadPoolExecutor() as pool:
        second = client.lock("queue/job", value="second", wait=RESPONSE_SECONDS)
        with client.lock("queue/job", value="first") as first:
            acquired = pool.submit(second.acquire)
            rows = rows_of(page, "queue/job")
            expect(rows).to_have_text([re.compile("^Holderfirst"), re.compile("^Waiting 1second")])
            expect(rows.first.get_by_role("cell").nth(3)).to_have_text(str(first.token))
        acquired.result()
        expect(rows).to_have_text([re.compile("^Holdersecond")])
        second.release()
        with client.semaphore("queue/slots", 3), client.election("queue/vote").campaign("host1"):
            expect(names(page)).to_have_text(["queue/slots", "queue/vote"])
            expect(page.get_by_text("1 of 3 slots")).to_be_visible()
            expect(rows_of(page, "queue/vote")).to_contain_text(["host1"])


def test_etcd_locks_elections_and_leases_are_listed(tabs, cluster):
    node = cluster.nodes[1]
    leases = [post(node, "/v3/lease/grant", {"TTL": 600})["ID"] for _ in range(2)]
    name, vote, value = (base64.b64encode(b).decode() for b in (b"etcd/\xff", b"etcd/vote", b"db1"))
    post(node, "/v3/lock/lock", {"name": name, "lease": leases[0]})
    post(node, "/v3/election/campaign", {"name": vote, "lease": leases[1], "value": value})
    page = tabs.open(node, "locks?prefix=etcd/")
    expect(rows_of(page, "etcd/vote")).to_contain_text(["db1"])
    expect(rows_of(page, r"etcd/\xff")).to_contain_text([f"session {int(leases[0]):x}"])

    number = f"{int(leases[1]):016x}"
    page.get_by_role("link", name=number, exact=True).click()
    page.reload()
    selected = page.locator('tr[aria-current="true"]')
    expect(selected.get_by_role("cell")).to_contain_text([number, "1", "10 min"])
    for lease in leases:
        post(node, "/v3/lease/revoke", {"ID": lease})
    expect(page.get_by_text("That session has ended.")).to_be_visible()


def test_the_time_counts_down_between_responses_and_keeps_the_focus(tabs, cluster, enqueue):
    node = cluster.nodes[0]
    enqueue(node, "countdown/a", "worker")
    page = tabs.open(node, "locks?prefix=countdown/")
    link = page.get_by_role("link", name="worker", exact=True)
    link.focus()
    page.route("**/locks?*", lambda route: route.abort())
    for _ in range(2):  # a response that was under way can explain only one change
        timer = page.get_by_role("timer")
        expect(timer).not_to_have_text(timer.inner_text())
    expect(link).to_be_focused()


def test_breaking_a_lock_asks_first_and_promotes_the_next_waiter(tabs, cluster, enqueue):
    node, name = cluster.nodes[2], f"break/{MARKUP}"
    numbers = [enqueue(node, name, value) for value in (MARKUP, "next", "last")]
    page = tabs.open(node, "locks?prefix=break/", phone=True)
    rows = rows_of(page, name)
    expect(rows).to_contain_text([MARKUP, "next", "last"])
    assert_fits(page)
    assert page.locator(".table-scroll").evaluate("box => box.scrollWidth <= box.clientWidth")

    page.get_by_role("button", name="Break the lock").click()
    expect(page.get_by_role("dialog")).to_contain_text(f"{MARKUP} holds {name}")
    page.keyboard.press("Enter")  # the focus is on Cancel
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert node.request("GET", f"/kv/{quote(name)}/{numbers[0]}")[0] == 200
    page.get_by_role("button", name="Break the lock").click()
    page.get_by_role("button", name="Break lock", exact=True).click()
    expect(rows).to_have_text([re.compile("^Holdernext"), re.compile("^Waiting 1last")])

    page.get_by_role("button", name="Remove last").click()
    expect(page.get_by_role("dialog")).to_contain_text("joins again at the back")
    last = f"/kv/{quote(name)}/{numbers[2]}"
    node.request("DELETE", last)
    node.request("PUT", last, b"created anew")
    page.get_by_role("button", name="Remove waiter").click()
    expect(page.get_by_role("alert")).to_contain_text("nothing was changed")
    assert node.request("GET", last)[2] == b"created anew"


def test_a_lock_is_held_from_the_departure_that_freed_it(tabs, cluster, enqueue):
    node = cluster.nodes[0]
    first, _, last = (enqueue(node, "held/a") for _ in range(3))
    page = tabs.open(node, "locks?prefix=held/")
    since = page.locator(".locks-name time")
    with Client(node.url, sessions=False) as client:
        joined = next(client.log("held/a/")).time
        client.put("held/a/permanent", "")
        client.delete(f"held/a/{first}")
        freed = next(client.log("held/a/", limit=1)).time
        client.delete(f"held/a/{last}")
        client.delete("held/a/permanent")
    assert joined < freed
    text = freed.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    expect(since).to_have_attribute("datetime", text)
    page.reload()
    expect(since).to_have_attribute("datetime", text)


def test_many_locks_have_pages_and_long_queues_expand(tabs, cluster, enqueue):
    node = cluster.nodes[0]
    for number in range(51):
        enqueue(node, f"many/{number:02}")
    for _ in range(7):
        enqueue(node, "many/50")
    page = tabs.open(node, "locks")
    page.get_by_role("searchbox").fill("many/")
    expect(names(page)).to_have_text([f"many/{number:02}" for number in range(50)])
    page.get_by_role("link", name="Next page").click()
    expect(names(page)).to_have_text(["many/50"])
    expect(rows_of(page, "many/50")).to_have_count(6)
    page.get_by_role("button", name="Show more").click()
    page.reload()
    expect(rows_of(page, "many/50")).to_have_count(8)
    expect(page.get_by_role("searchbox")).to_have_value("many/")
    page.go_back()
    expect(names(page)).to_have_count(50)


def test_a_restricted_user_sees_its_locks_and_sessions_only(tabs, secure_cluster, enqueue):
    node = secure_cluster.nodes[0]
    mine, theirs = {"prefix": "locker-nightly/"}, {"prefix": "locker-shared/"}
    token = post(node, "/users/locker/tokens", {"read": [mine, theirs], "write": [mine]})["token"]
    own = enqueue(node, "locker-nightly", "mine", token)
    shared = enqueue(node, "locker-shared/job", "theirs")
    enqueue(node, "locker-hidden")
    page = tabs.open(node, "locks", token=token)
    expect(names(page)).to_have_text(["locker-nightly", "locker-shared/job"])
    expect(rows_of(page, "locker-nightly")).to_contain_text(["mine as locker"])
    expect(page.get_by_role("button", name="Break the lock")).to_have_count(1)
    page.get_by_role("button", name="Sessions").click()
    sessions = page.get_by_role("table", name="Sessions")
    expect(sessions).to_contain_text(own)
    expect(sessions).not_to_contain_text(shared)


def test_a_user_who_may_not_read_a_lock_is_not_told_that_none_is_held(tabs, secure_cluster):
    node = secure_cluster.nodes[0]
    token = post(node, "/users/lockless/tokens", {"read": [{"prefix": "lockless/"}]})["token"]
    page = tabs.open(node, "locks", token=token)
    expect(page.get_by_text("You may not read all keys, so locks may be missing")).to_be_visible()
