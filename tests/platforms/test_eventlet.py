"""The blocking client under eventlet, which removes ``select.poll`` and replaces TLS sockets."""

import sys

import pytest

from tests.platforms.support import assert_passes, run
from tests.support.testing.libraries import patching_libraries

pytestmark = pytest.mark.system

WITH_MANY_FILES = """
import eventlet
eventlet.monkey_patch()
import os, resource, sys
from tests.platforms import smoke
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, 2048))
while os.dup(0) < 1024:
    pass
smoke.check_blocking(sys.argv[1])
"""
WITH_SLOW_CALLBACK = """
import eventlet, sys
eventlet.monkey_patch(all=True, time=sys.argv[2] == "patched")
import threading, uuid
from anchor.client import Client
from anchor.client.config import blocking
blocking.STOP_SECONDS = 60
client, prefix = Client(sys.argv[1]), f"{uuid.uuid4()}/"
entered, left = threading.Event(), threading.Event()
with client.config(prefix, on_change=lambda _: (entered.set(), eventlet.sleep(0.3), left.set())):
    client.put(prefix + "a", "1")
    assert entered.wait(60)
assert left.is_set()
"""
TASKS = """
import os, signal
from celery import Celery, signals
from tests.platforms import smoke

app = Celery(broker="memory://")

@app.task
def check():
    try:
        smoke.check_blocking(os.environ["URL"])
    finally:
        os.kill(os.getpid(), signal.SIGTERM)

@signals.worker_ready.connect
def start(**_):
    check.delay()
"""


@pytest.fixture
def python(server, tmp_path):
    url, variables = server
    variables = variables | {
        "URL": url,
        "PYTHONPATH": f"{patching_libraries()}:{tmp_path}",
    }
    return lambda *arguments: run(sys.executable, "-Wignore", *arguments, **variables)


def test_the_client_works_with_descriptors_above_1023(python, server):
    assert_passes(*python("-c", WITH_MANY_FILES, server[0]))


@pytest.mark.parametrize("sleep", ["patched", "native"])
def test_a_configuration_closes_during_a_slow_callback(python, server, sleep):
    assert_passes(*python("-c", WITH_SLOW_CALLBACK, server[0], sleep))


def test_the_client_works_in_a_celery_worker(python, tmp_path):
    (tmp_path / "tasks.py").write_text(TASKS)
    _, output = python("-m", "celery", "-A", "tasks", "worker", "-P", "eventlet", "-l", "info")
    assert "succeeded in" in output, output
