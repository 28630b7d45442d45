"""The manual's rotation of a database password, with a real host whose clock the test moves."""

import os
import re
import signal
import subprocess
from contextlib import ExitStack, suppress

import pytest

from anchor.agent.delivery.probation import PROBATION_SECONDS
from anchor.client import Client
from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import ROOT
from tests.support.cluster.manual_setup import shell_environment
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import READY_SECONDS, eventually

pytestmark = pytest.mark.system

PSQL = '#!/bin/sh\nif [ $# = 0 ]; then cat; else echo "$2"; fi >> statements\n'
# The wall clock is ahead by as many seconds as the file "clock" has bytes.
SITECUSTOMIZE = """
import os, time
time.time = lambda real=time.time, clock=os.path.abspath("clock"): real() + os.path.getsize(clock)
"""
# The loop stands for a service manager. The server crashes when it finds the file "crash".
HOST = """
while :; do
  ./anchor.pyz exec shop/ --restart --rollout rollouts/shop --identity key --min-uptime 1s -- \\
    sh -c 'echo "$DB_USER" >> starts; until rm crash 2> /dev/null; do sleep 0.05; done; exit 1'
done
"""


class Site:
    """A host, and an operator's shell. ``psql`` only records its statements."""

    def __init__(self, directory, cluster, stack):
        self._directory, self._stack = directory, stack
        (directory / "clock").touch()
        (directory / "sitecustomize.py").write_text(SITECUSTOMIZE)
        self._environ = shell_environment(directory, cluster) | {
            "PATH": f"{directory}:{os.environ['PATH']}",
            "PYTHONPATH": f"{directory}:{ROOT}",
        }
        (directory / "psql").write_text(PSQL)
        (directory / "psql").chmod(0o755)
        (directory / "recipients.txt").write_text(new_identity(directory / "key"))
        (directory / "key").chmod(0o600)
        self.client = stack.enter_context(Client(cluster.nodes[0].url, timeout=READY_SECONDS))
        self.client.put("shop/db/user", "shop_a")
        self._start(HOST, "host")
        self.await_host()

    def _start(self, script, log):
        def stop():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGTERM)
            process.wait()
            print(self.read(log))

        with (self._directory / log).open("a") as output:
            process = subprocess.Popen(
                ["bash", "-c", script], cwd=self._directory, env=self._environ, process_group=0,
                stdin=subprocess.DEVNULL, stdout=output, stderr=output,
            )  # fmt: skip
        self._stack.callback(stop)
        return process

    def read(self, name):
        path = self._directory / name
        return path.read_text() if path.exists() else ""

    def skip_probation(self):
        os.truncate(self._directory / "clock", PROBATION_SECONDS)

    def await_host(self):
        assert self._start("./anchor.pyz rollout rollouts/shop --wait 2m", "waits").wait() == 0

    def start_recipe(self):
        """Return the shell that runs the recipe, once it has ended or awaits the probation."""
        page = (ROOT / "anchor/manual/rollouts.md").read_text()
        section = page.partition("## Rotating a database password")[2].partition("\n## ")[0]
        shell = self._start("".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL)), "recipe")
        eventually(
            "the rollout is complete",
            lambda: shell.poll() is not None or "waiting for the end" in self.read("recipe"),
        )
        return shell

    def crash_twice(self):
        """Return the role with which the server runs afterwards."""
        for _ in range(2):
            self.await_host()
            before = len(self.read("starts").split())
            (self._directory / "crash").touch()
            eventually("the server is back", lambda n=before: self.read("starts").split()[n:])
        return self.read("starts").split()[-1]

    @property
    def is_old_role_disabled(self):
        return "ALTER ROLE shop_a NOLOGIN" in self.read("statements")


@pytest.fixture
def site(tmp_path):
    with running_cluster(tmp_path / "cluster", 1) as cluster, ExitStack() as stack:
        yield Site(tmp_path, cluster, stack)


def test_the_old_role_stays_while_a_crashed_server_returns_to_it(site):
    recipe = site.start_recipe()
    assert site.crash_twice() == "shop_a"
    assert not site.is_old_role_disabled
    assert recipe.wait(READY_SECONDS) == 1
    assert not site.is_old_role_disabled


def test_no_server_returns_to_the_old_role_once_it_is_disabled(site):
    recipe = site.start_recipe()
    site.skip_probation()
    assert recipe.wait(READY_SECONDS) == 0
    assert site.is_old_role_disabled
    assert site.crash_twice() == "shop_b"


def test_the_old_role_stays_if_the_change_is_undone(site):
    recipe = site.start_recipe()
    site.client.delete("shop/db/password")
    site.client.put("shop/db/user", "shop_a")
    site.await_host()
    site.skip_probation()
    assert recipe.wait(READY_SECONDS) == 1
    assert not site.is_old_role_disabled
