"""The FastAPI example and the manual's recipes for uvicorn work on the newest Python."""

from __future__ import annotations

import http.client
import json
import re
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from anchor.cli.usage import manual
from tests.packaging.interpreters import newest_client_python
from tests.packaging.shop import EXAMPLES, running_site
from tests.support.agent import discovery_page
from tests.support.cli.processes import COMMAND
from tests.support.cluster.secure import new_token
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

PAGE = (manual.DIRECTORY / "python.md").read_text()
HOST = "127.0.0.1"
WEB = """
from fastapi import FastAPI

app = FastAPI()
app.get("/")(lambda: "hello")
"""


@pytest.fixture(scope="module")
def python():
    return newest_client_python()


@pytest.fixture
def site(tmp_path):
    with running_site(tmp_path) as running:
        yield running


def get(port):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/")
        response = connection.getresponse()
        assert response.status == 200
        return json.load(response)


@contextmanager
def calling(service):
    """Call the instances in turn, without retries. Yield a wait for a port's response.

    Like a slow caller, it keeps using an instance for a moment after that has left the list.
    """
    served, listed_at, done = Counter(), {}, threading.Event()

    def call():
        while not done.wait(0.005):
            listed_at.update((each.port, time.monotonic()) for each in service.instances)
            for port, when in listed_at.items():
                if time.monotonic() < when + 0.5:
                    get(port)
                    served[port] += 1

    with ThreadPoolExecutor(1) as pool:
        caller = pool.submit(call)

        def is_served(port):
            return caller.result() if caller.done() else served[port]

        try:
            yield lambda port: eventually(f"port {port} has served", lambda: is_served(port))
        finally:
            done.set()
        caller.result()


def in_process(python, port):
    return python, "-c", discovery_page.file_text("server.py", {"10.0.0.7": HOST, "8080": port})


def with_workers(python, port):
    changes = {"10.0.0.7": HOST, "8080": port, "uvicorn": "PYTHON -m uvicorn", "s 4": "s 2"}
    words = discovery_page.command_with("uvicorn", changes)
    return *COMMAND, *(python if word == "PYTHON" else word for word in words)


@pytest.mark.parametrize("recipe", [in_process, with_workers])
def test_no_request_fails_while_an_instance_starts_and_stops(python, site, recipe):
    token = new_token(site.cluster.leader(), "web", "services/", "instance-states/")["token"]
    (site.directory / "shop.token").write_text(token)
    (site.directory / "web.py").write_text(WEB)
    (port,) = free_ports(1)
    with site.admin.service("web") as web, calling(web) as wait_until_served:
        server = site.start(*recipe(python, port))
        server.shows("Application startup complete")
        wait_until_served(port)
        server.process.terminate()
        server.process.wait(60)
        assert not web.instances
    assert "lost" not in site.anchor("services", "--all")


def set_up_shop(site):
    """Run the manual's commands that store the settings and create the token."""
    (commands,) = re.findall(r"<!-- shop -->\n```sh\n(.*?)```", PAGE, re.DOTALL)
    site.shell(f"password=swordfish\n{commands}")
    site.admin.put("prod/shop/cleanup_seconds", "1")


def leader_of(site):
    leader = site.admin.election("shop/leader").leader()
    return leader and (int(leader.value.rpartition(b":")[2]), leader.token)


@pytest.mark.long
def test_two_shops_survive_a_bad_change_its_undo_and_the_loss_of_leaders(python, site):
    set_up_shop(site)
    admin, ports = site.admin, free_ports(2)

    def start(port):
        return site.start(python, EXAMPLES / "shop.py", HOST, str(port), ANCHOR_IDENTITY="shop.key")

    def all_show(**wanted):
        for port in shops:
            eventually(f"{port} shows {wanted}", lambda p=port: wanted.items() <= get(p).items())

    def wait_for_rollout(code):
        return site.anchor("rollout", "rollouts/shop", "--wait=2m", "--min-hosts=1", code=code)

    with admin.lock("shop/migration", ttl=120):
        shops = {port: start(port) for port in ports}
        site.wait_until_queued("shop/migration", *shops.values())
        assert not any("migrating" in shop.output for shop in shops.values())
    for shop in shops.values():
        shop.shows("a password of 9 characters")
        shop.shows("Uvicorn running")
    all_show(greeting="welcome", pool=20, instances=sorted(f"{HOST}:{port}" for port in ports))
    wait_for_rollout(0)

    # The bad value also holds back a colleague's later change, until it is undone.
    bad = admin.put("prod/shop/db/pool", "plenty").revision
    admin.put("common/greeting", "good day")
    failure = wait_for_rollout(1)
    assert "ValidationError in db/pool" in failure
    assert f"revision {bad} " in failure
    assert "plenty" not in failure
    assert re.search("WARN .*rollouts/shop", site.anchor("doctor"))
    all_show(greeting="welcome", pool=20)
    site.anchor("undo", str(bad), "--yes")
    wait_for_rollout(0)
    all_show(greeting="good day", pool=20)

    # The cluster loses its leader, and the shop keeps its own.
    first, token = eventually("a shop leads", lambda: leader_of(site))
    (second,) = set(ports) - {first}
    with admin.service("shop") as service, calling(service) as wait_until_served:
        wait_until_served(first)
        site.cluster.leader().kill_and_wait()
        admin.put("prod/shop/db/pool", "30")
        all_show(pool=30)
        wait_for_rollout(0)
        assert leader_of(site) == (first, token)
        assert "leading with" not in shops[second].output

        # The shop's leader loses its lock, stops its work, and queues again.
        admin.delete(min(admin.items("shop/leader/"), key=lambda each: each.create_revision).key)
        shops[second].shows("leading with")
        shops[first].shows("LockLost")
        site.wait_until_queued("shop/leader", shops[first])

        shops[second].process.terminate()
        shops[first].shows("leading with", 2)
        shops[second].process.wait(60)
    stopped = shops.pop(second)
    assert "Traceback" not in stopped.output
    all_show(instances=[f"{HOST}:{first}"])

    shops[first].shows("cleaning up", shops[first].output.count("cleaning up") + 1)
    output = stopped.output + shops[first].output
    times = re.findall(r"cleaning up until (.*)", output)
    assert len(times) == len(set(times))
    assert "swordfish" not in output + failure


def test_the_manual_quotes_the_example():
    section = PAGE.partition("## Running the example service")[2].partition("\n## ")[0]
    blocks = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    assert blocks
    for block in blocks:
        rest = iter((EXAMPLES / "shop.py").read_text().splitlines())
        for line in filter(None, block.splitlines()):
            assert any(each.startswith(line) for each in rest), line
