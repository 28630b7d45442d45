"""``install`` and ``uninstall`` against a real systemd."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

import pytest

from tests.cluster.processes import eventually
from tests.packaging.conftest import PYTHON
from tests.packaging.machine import Machine, obstacle

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

OBSTACLE = obstacle()
if not shutil.which(PYTHON.name, path="/usr/local/bin:/usr/bin"):
    OBSTACLE = f"needs {PYTHON.name} where services see it"
pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(OBSTACLE is not None, reason=str(OBSTACLE)),
]

DATA = "/var/lib/anchor/data"

OLD_UNIT = f"""\
[Service]
ExecStart=/usr/local/bin/anchor.pyz --id node1 --dir {DATA}
DynamicUser=yes
StateDirectory=anchor
CacheDirectory=anchor
[Install]
WantedBy=multi-user.target
"""


@pytest.fixture(scope="module")
def booted(tmp_path_factory: pytest.TempPathFactory, pyz: Path) -> Iterator[Machine]:
    """Boot systemd once, after the file under test has been built."""
    assert pyz.exists()
    with Machine(tmp_path_factory.mktemp("systemd")) as machine:
        yield machine


@pytest.fixture
def machine(booted: Machine) -> Iterator[Machine]:
    """The booted machine. The service and its data are removed after each test."""
    yield booted
    print(booted.run("journalctl", "--unit=anchor", "--output=cat").stdout)
    if booted.run("test", "-e", "/usr/local/bin/anchor.pyz").returncode == 0:
        do(booted, "anchor.pyz", "uninstall")
    do(booted, "rm", "-rf", "/var/lib/anchor")


def do(machine: Machine, *command: str | Path) -> str:
    """Run a command in the machine, which must succeed, and return its output."""
    done = machine.run(*command)
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def shown(machine: Machine, name: str) -> str:
    """Return a property of the service."""
    return do(machine, "systemctl", "show", "--value", f"--property={name}", "anchor").strip()


def test_a_node_is_installed_changed_and_taken_back(machine: Machine, pyz: Path) -> None:
    """The data survives an uninstall, and the next installation uses it."""
    said = do(machine, PYTHON, pyz, "install", "--id", "node1")
    assert "started anchor.service" in said
    assert shown(machine, "ActiveState") == "active"
    do(machine, "anchor.pyz", "ready", "--wait=60")
    do(machine, "anchor.pyz", "put", "k", "kept")

    main = shown(machine, "MainPID")
    assert "nothing to do" in do(machine, "anchor.pyz", "install")
    assert shown(machine, "MainPID") == main
    said = do(machine, "anchor.pyz", "install", "--http-port=443")
    assert "http-port = 443\nrestarted anchor.service" in said
    at = "--endpoints=localhost:443"
    do(machine, "anchor.pyz", "ready", "--wait=60", at)
    assert do(machine, "anchor.pyz", "get", "k", at) == "kept"
    refused = machine.run("anchor.pyz", "install", "--dir=/srv/anchor")
    assert f"the service has its data in {DATA}" in refused.stderr
    refused = machine.run("setpriv", "--reuid=65534", "anchor.pyz", "uninstall")
    assert (
        refused.stderr
        == "anchor: uninstall: needs root: sudo /usr/local/bin/anchor.pyz uninstall\n"
    )
    failed = machine.run("anchor.pyz", "install", "--id=node2")
    assert "does not start, and goes on trying: " in failed.stderr
    assert "node1" in failed.stderr  # the owner of the data
    do(machine, "anchor.pyz", "install", "--id=node1")

    warned = do(machine, "journalctl", "--unit=anchor", "--priority=warning", "--output=cat")
    everything = do(machine, "journalctl", "--unit=anchor", "--output=cat")
    assert "became leader" in everything
    assert "became leader" not in warned

    assert DATA in do(machine, "anchor.pyz", "uninstall")
    assert machine.run("systemctl", "cat", "anchor").returncode != 0
    assert machine.run("id", "anchor").returncode != 0
    assert do(machine, "stat", "--format=%U", DATA).strip() == "root"
    do(machine, PYTHON, pyz, "install", "--id", "node1")
    do(machine, "anchor.pyz", "ready", "--wait=60")
    assert do(machine, "anchor.pyz", "get", "k") == "kept"


def test_a_service_that_is_starting_is_not_in_its_own_way(machine: Machine, pyz: Path) -> None:
    """A starting service holds its ports, and so does one in a restart loop."""
    more = "/run/systemd/system/anchor.service.d"
    do(machine, PYTHON, pyz, "install", "--id=node1")
    do(machine, "systemctl", "stop", "anchor")
    do(machine, "mkdir", more)
    do(machine, "sh", "-c", f"printf '[Service]\\nExecStartPost=sleep 900\\n' >{more}/a.conf")
    do(machine, "systemctl", "daemon-reload")
    do(machine, "systemctl", "start", "--no-block", "anchor")
    eventually("it has its ports", lambda: shown(machine, "SubState") == "start-post")
    do(machine, "rm", "-r", more)
    assert "started anchor.service" in do(machine, "anchor.pyz", "install")
    assert shown(machine, "ActiveState") == "active"


def test_a_node_that_hangs_is_started_anew(machine: Machine, pyz: Path) -> None:
    """The parent process stays healthy meanwhile. Also checks that the keys are private."""
    do(machine, PYTHON, pyz, "secure", "new", "/srv/certificates", "--node=node1=localhost")
    do(machine, PYTHON, pyz, "install", "--id=node1", "--secure=/srv/certificates/node1")
    keys = do(machine, "find", "/etc/anchor/secure", "-perm", "600", "-user", "anchor")
    assert sorted(keys.split()) == [
        f"/etc/anchor/secure/{name}" for name in ("admin.hash", "node.crt", "node.key")
    ]
    main = shown(machine, "MainPID")
    do(machine, "anchor.pyz", "secure", "renew", "/srv/certificates")
    said = do(machine, "anchor.pyz", "install", "--secure=/srv/certificates/node1")
    assert said.startswith("copied the certificates to /etc/anchor/secure\n\n")
    assert shown(machine, "MainPID") == main  # certificates are reloaded without a restart

    do(machine, "mkdir", "/run/systemd/system/anchor.service.d")
    sooner = "printf '[Service]\\nWatchdogSec=3\\n' >/run/systemd/system/anchor.service.d/a.conf"
    do(machine, "sh", "-c", sooner)
    do(machine, "systemctl", "daemon-reload")
    do(machine, "systemctl", "restart", "anchor")
    main = shown(machine, "MainPID")
    (child,) = do(machine, "cat", f"/proc/{main}/task/{main}/children").split()
    do(machine, "kill", "-STOP", child)
    eventually("it runs again", lambda: shown(machine, "NRestarts") != "0")
    do(machine, "rm", "-r", "/run/systemd/system/anchor.service.d")
    do(machine, "systemctl", "daemon-reload")
    do(machine, "anchor.pyz", "ready", "--wait=60", "--config=/etc/anchor/anchor.toml")


def test_a_service_with_a_passing_user_is_taken_over(machine: Machine, pyz: Path) -> None:
    """The earlier example unit used DynamicUser, for which systemd stores data elsewhere."""
    do(machine, "install", pyz, "/usr/local/bin/anchor.pyz")
    write = 'printf "$0" >/etc/systemd/system/anchor.service'
    do(machine, "sh", "-c", write, OLD_UNIT)
    do(machine, "systemctl", "enable", "--now", "anchor")
    do(machine, "anchor.pyz", "ready", "--wait=60")
    do(machine, "anchor.pyz", "put", "k", "kept")
    do(machine, "anchor.pyz", "install", "--id=node1")
    do(machine, "anchor.pyz", "ready", "--wait=60")
    assert do(machine, "anchor.pyz", "get", "k") == "kept"
    assert do(machine, "stat", "--format=%U %F", "/var/lib/anchor").strip() == "anchor directory"

    do(machine, "anchor.pyz", "install", "--replace", "--peers=localhost:1")
    environment = do(machine, "cat", f"/proc/{shown(machine, 'MainPID')}/environ")
    assert "\0ANCHOR_REPLACE=yes\0" in environment
    do(machine, "systemctl", "restart", "anchor")  # as after a reboot
    assert "ANCHOR_REPLACE" not in do(machine, "cat", f"/proc/{shown(machine, 'MainPID')}/environ")
