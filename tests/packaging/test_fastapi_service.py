"""The FastAPI example and the manual's recipes for uvicorn work on the newest Python."""

from __future__ import annotations

import http.client
import json
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from tests.packaging.interpreters import newest_client_python
from tests.packaging.shop import running_site
from tests.support.agent import discovery_page
from tests.support.cli.processes import COMMAND
from tests.support.cluster.secure import new_token
from tests.support.ports import free_ports
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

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
