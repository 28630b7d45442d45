"""The client in servers that fork their workers, with or without Python's hooks."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import urllib.request
from contextlib import contextmanager, suppress

import pytest

from anchor.client import Client
from tests.support.cluster.processes import ROOT, running_cluster
from tests.support.ports import free_ports
from tests.support.programs import debian
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

APP = """
import json, os, sys, threading
from anchor.client import Client

client = Client(os.environ["ANCHOR_ENDPOINTS"], timeout=240)
config, service = client.config("flags/"), client.service("db")
registration = "gunicorn" in sys.modules and client.register("app", "host:1")
print("threads on import:", threading.active_count(), file=sys.stderr, flush=True)

def application(environ, start_response):
    if registration:
        registration.set_healthy(False)
    start_response("200 OK", [])
    state = [config.get("a", b"").decode(), [each.address for each in service.instances]]
    return [json.dumps([os.getpid(), state]).encode()]
"""


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("prefork"), 1) as running:
        yield running.nodes[0]


@pytest.fixture
def address():
    return f"127.0.0.1:{free_ports(1)[0]}"


@pytest.fixture
def uwsgi():
    """The command of uWSGI from the first release of Debian that has Python 3.14."""
    packages = "uwsgi", "uwsgi-plugin-python3", "libc6"
    try:
        root = debian.unpack_packages("forky", *packages, with_libraries=True)
    except debian.NotFoundError as error:
        pytest.skip(str(error))
    (libraries,) = root.glob("usr/lib/*-linux-gnu")
    (loader,) = libraries.glob("ld-linux-*")
    program = loader, "--library-path", libraries, root / "usr/bin/uwsgi-core"
    plugin = root / "usr/lib/uwsgi/plugins/python3_plugin.so"
    return ["env", f"PYTHONHOME={root}/usr", *program, "--plugin", plugin]


@contextmanager
def serving(command, node, directory, stop_signal=signal.SIGKILL):
    """Run a server of ``APP``, and yield the path of its log."""
    (directory / "app.py").write_text(APP)
    log = directory / "log"
    environment = os.environ | {"PYTHONPATH": str(ROOT), "ANCHOR_ENDPOINTS": node.url}
    with (
        log.open("w") as output,
        subprocess.Popen(
            command, cwd=directory, env=environment, stderr=output, start_new_session=True
        ) as server,
    ):
        try:
            yield log
        finally:
            os.killpg(server.pid, stop_signal)


def check_that_both_workers_follow(node, address):
    states = {}

    def poll():
        with suppress(OSError), urllib.request.urlopen(f"http://{address}", timeout=5) as response:
            states.update([json.load(response)])
        return list(states.values())

    eventually("a worker responds", poll)
    with Client(node.url, timeout=READY_SECONDS) as client, client.register("db", address):
        client.put("flags/a", address)
        expected = [[address, [address]]] * 2
        eventually("both workers are current", lambda: poll() == expected, poll_seconds=0.005)


def test_the_first_use_of_anything_detects_a_fork_that_ran_no_hook(node):
    command = [sys.executable, "-Wignore", "-m", "tests.cluster.clients.forking_program", node.url]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.extended
@pytest.mark.parametrize("master", [[], ["--master"]], ids=["no master", "master"])
def test_workers_follow_changes_under_the_defaults_of_uwsgi(uwsgi, master, node, address, tmp_path):
    command = [*uwsgi, "--http-socket", address, "--module", "app", *master, "--processes", "2"]
    with serving(command, node, tmp_path) as log:
        check_that_both_workers_follow(node, address)
    text = log.read_text()
    assert "threads on import: 1\n" in text
    assert "start uWSGI with --lazy-apps" in text


@pytest.mark.extended
@pytest.mark.parametrize("worker_class", ["sync", "gevent"])
def test_preloaded_workers_of_gunicorn_follow_changes(node, address, worker_class, tmp_path):
    options = "--preload", "--workers=2", f"--worker-class={worker_class}", f"--bind={address}"
    command = [sys.executable, "-m", "gunicorn", *options, "app"]
    with serving(command, node, tmp_path) as log:
        check_that_both_workers_follow(node, address)
    assert "set_healthy(False) has no effect" in log.read_text()


@pytest.mark.extended
def test_the_recipe_of_the_manual_works_without_warnings(uwsgi, node, address, tmp_path):
    manual = (ROOT / "anchor/manual/python.md").read_text().replace("\\\n", "")
    recipe = re.search(r"anchor.pyz (.*) uwsgi (.*)", manual.replace("10.0.0.7:8080", address))
    register, options = map(shlex.split, recipe.groups())
    command = [sys.executable, "-m", "anchor", *register, *uwsgi, *options]
    with Client(node.url, timeout=READY_SECONDS) as client, client.service("web") as web:
        with serving(command, node, tmp_path, signal.SIGTERM) as log:
            check_that_both_workers_follow(node, address)
            eventually("the server is registered", lambda: web.instances)
        eventually("the server has left", lambda: not web.instances)
    assert "RuntimeWarning" not in log.read_text()
