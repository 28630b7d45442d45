"""``examples/upgrade.sh``, with local nodes and a fake ssh."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.network import Network
from tests.support.packaging.built_file import PATH, ROOT
from tests.support.ports import free_ports
from tests.support.programs.debian import require_packages
from tests.support.released.versions import RELEASED, sources_of

pytestmark = pytest.mark.extended

SCRIPT = ROOT / "examples" / "upgrade.sh"

# Each host is a directory named after its node's address.
PROGRAMS = {
    "ssh": """\
[ "$1" = -n ] && shift
cd "$HOSTS/$1"
shift
exec sh -c "$*"
""",
    "sudo": 'exec "$@"\n',
    "stop": """\
[ ! -e node ] || kill "$(cat node)" 2>/dev/null
while [ -e "/proc/$(cat node 2>/dev/null)/exe" ]; do sleep 0.1; done
""",
    "restart": """\
stop
setsid $LAUNCHER ./anchor.pyz --host "${PWD##*/}" $FLAGS --id "node${PWD##*.}" --dir data \\
    >>log 2>&1 &
echo $! >node
""",
}

BROKEN = """\
#!/usr/bin/env python3
import os, sys
if "--host" in sys.argv:
    sys.exit(0 if "--dry-run" in sys.argv else "no such disk")
os.execv("{pyz}", ["{pyz}", *sys.argv[1:]])
"""

RELEASE = """\
#!{python}
import sys
sys.path.insert(0, "{sources}")
from anchor.__main__ import main
sys.exit(main())
"""


class Hosts:
    """Three simulated hosts."""

    def __init__(self, directory: Path, addresses: list[str], pyz: Path) -> None:
        self.directory, self.addresses, self.pyz = directory, addresses, pyz
        port, http_port = free_ports(2)
        peers = ",".join(f"{address}:{port}" for address in addresses)
        programs = directory / "bin"
        programs.mkdir()
        for name, text in PROGRAMS.items():
            (programs / name).write_text(f"#!/bin/bash\n{text}")
            (programs / name).chmod(0o755)
        self.environment = os.environ | {
            "PATH": f"{programs}{os.pathsep}{os.environ['PATH']}",
            "HOSTS": str(directory),
            "FLAGS": f"--port {port} --http-port {http_port} --bootstrap-expect 3 --peers {peers}",
            "AT": f"HOST:{http_port}",
            "PROGRAM": "./anchor.pyz",
            "RESTART": "restart",
        }
        self.endpoints = ",".join(map(self.endpoint_of, addresses))

    def endpoint_of(self, address: str) -> str:
        """Return the client endpoint of a host's node."""
        return self.environment["AT"].replace("HOST", address)

    def wait_until_ready(self) -> None:
        """Wait until all nodes are ready."""
        self.run(self.pyz, "ready", "--wait=60", "--endpoints", self.endpoints)

    def run(self, *command: str | Path, code: int = 0) -> str:
        """Run a command that must exit with ``code``, and return its output."""
        done = subprocess.run(
            command, env=self.environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr + self.logs()
        return done.stdout + done.stderr

    def logs(self) -> str:
        """Return the logs of all nodes."""
        return "".join(log.read_text() for log in self.directory.glob("*/log"))

    def upgrade(self, file: Path, code: int = 0) -> str:
        """Run the script."""
        return self.run(SCRIPT, file, *self.addresses, code=code)

    def leader(self) -> str:
        """Return the leader's host."""
        output = self.run(self.pyz, "status", "--endpoints", self.endpoints)
        found = re.search(r"^([0-9.]+):\d+ +\S+ +leader ", output, re.MULTILINE)
        assert found, output
        return found[1]


@contextmanager
def running_hosts(
    tmp_path: Path, pyz: Path, installed: Path, launcher: str = ""
) -> Iterator[Hosts]:
    """Start three hosts with the file ``installed``. ``launcher`` precedes it in their commands."""
    with Network() as network, ExitStack() as cleanup:
        cluster = Hosts(tmp_path, [network.address(number) for number in (1, 2, 3)], pyz)
        cluster.environment["LAUNCHER"] = launcher
        for address in cluster.addresses:
            (tmp_path / address).mkdir()
            shutil.copy(installed, tmp_path / address / "anchor.pyz")
            cluster.run("ssh", address, "restart")
            cleanup.callback(cluster.run, "ssh", address, "kill $(cat node)")
        cluster.wait_until_ready()
        yield cluster


@pytest.fixture
def hosts(tmp_path: Path, pyz: Path) -> Iterator[Hosts]:
    """Three hosts that run this version."""
    with running_hosts(tmp_path, pyz, pyz) as cluster:
        yield cluster


@pytest.fixture
def old_hosts(tmp_path: Path, pyz: Path) -> Iterator[Hosts]:
    """Three hosts that run 0.4.0, whose protocol is too old for a rolling upgrade."""
    (commit,) = (each.commit for each in RELEASED if each.version == "0.4.0")
    old = tmp_path / "old.pyz"
    old.write_text(RELEASE.format(python=sys.executable, sources=sources_of(commit)))
    old.chmod(0o755)
    with running_hosts(tmp_path, pyz, old) as cluster:
        yield cluster


@pytest.mark.long
def test_rolling_upgrade_and_rollback(hosts: Hosts, tmp_path: Path) -> None:
    """The leader goes last. A failed host stops the script, which prints the rollback command."""
    broken = tmp_path / "broken.pyz"
    broken.write_text(BROKEN.format(pyz=hosts.pyz))
    broken.chmod(0o755)
    leader = hosts.leader()
    first, second = (address for address in hosts.addresses if address != leader)
    elsewhere = "env", "PROGRAM=./other.pyz", SCRIPT, hosts.pyz, *hosts.addresses
    assert "No node runs from ./other.pyz" in hosts.run(*elsewhere, code=1)
    hosts.environment["READY_TIMEOUT"] = "1s"
    output = hosts.upgrade(broken, code=1)
    assert f"{first} did not become ready" in output
    assert "Upgrading" not in output.partition("Upgrading")[2]
    (rollback,) = re.findall(r"^  (ssh .*)$", output, re.MULTILINE)
    assert f"ssh {first} sudo journalctl" in output
    hosts.run(*shlex.split(rollback))
    hosts.wait_until_ready()

    del hosts.environment["READY_TIMEOUT"]
    output = hosts.upgrade(hosts.pyz)
    assert re.findall(r"^Upgrading (\S+)$", output, re.MULTILINE) == [first, second, leader]
    assert "Warning" not in output  # although the program is the ssh user's anchor.pyz
    for address in hosts.addresses:
        assert (tmp_path / address / "anchor.pyz").read_bytes() == hosts.pyz.read_bytes()


@pytest.mark.long
def test_the_upgrade_of_a_cluster_that_is_too_old_stops_at_the_first_host(old_hosts: Hosts) -> None:
    """That host can return to its release, and the cluster is then upgraded offline."""
    hosts, old = old_hosts, old_hosts.directory / "old.pyz"
    hosts.run(old, "put", "before", "kept", "--endpoints", hosts.endpoints)
    hosts.environment["READY_TIMEOUT"] = "20s"
    output = hosts.upgrade(hosts.pyz, code=1)
    (first,) = re.findall(r"^Upgrading (\S+)$", output, re.MULTILINE)
    assert f"{first} did not become ready" in output
    assert "release by release or offline" in output

    hosts.run(old, "put", "during", "kept", "--endpoints", hosts.endpoint_of(hosts.leader()))
    (rollback,) = re.findall(r"^  (ssh .*)$", output, re.MULTILINE)
    hosts.run(*shlex.split(rollback))
    hosts.wait_until_ready()
    assert (hosts.directory / first / "anchor.pyz").read_bytes() == old.read_bytes()
    hosts.run(old, "put", "after", "kept", "--endpoints", hosts.endpoint_of(first))

    for address in hosts.addresses:
        hosts.run("ssh", address, "stop")
    for address in hosts.addresses:
        shutil.copy(hosts.pyz, hosts.directory / address / "anchor.pyz")
        hosts.run("ssh", address, "restart")
    hosts.wait_until_ready()
    for key in ("before", "during", "after"):
        value = hosts.run(hosts.pyz, "get", key, "--endpoints", hosts.endpoint_of(first))
        assert value.strip() == "kept"


@pytest.mark.long
def test_nodes_whose_python_is_not_on_their_path_are_upgraded(tmp_path, plain, standalone):
    """``install`` names such a Python in the unit, where it need not be called ``python3``."""
    python = tmp_path / "python3.x"
    python.symlink_to(Path(sys.executable).resolve())
    with running_hosts(tmp_path, plain, plain, f"env PATH=/nonexistent {python}") as hosts:
        for file in (plain, standalone):
            assert "All hosts run" in hosts.upgrade(file)


@pytest.mark.long
def test_hosts_without_python_keep_the_standalone_file(tmp_path, plain, standalone):
    with running_hosts(tmp_path, plain, standalone, "env PATH=/nonexistent") as hosts:
        assert re.search("python3.*\nNothing was changed", hosts.upgrade(plain, code=1))
        assert "All hosts run" in hosts.upgrade(standalone)


def test_nothing_is_changed_if_a_host_is_not_ready(pyz: Path) -> None:
    """Without any host, the script prints its usage."""
    environment = os.environ | {"AT": f"HOST:{free_ports(1)[0]}", "PATH": PATH}
    for words, code, message in (
        ((pyz,), 2, "bash upgrade.sh ./anchor.pyz host1 host2 host3"),
        (("/bin/false", "127.0.0.1"), 1, "Nothing was changed: fix this machine"),
        ((pyz, "127.0.0.1"), 1, "Nothing was changed: fix the cluster"),
    ):
        done = subprocess.run(
            [SCRIPT, *words], env=environment, capture_output=True, text=True, check=False
        )
        assert (done.returncode, message in done.stderr) == (code, True), done.stderr


def test_example_scripts_pass_shellcheck() -> None:
    scripts = sorted((ROOT / "examples").rglob("*.sh"))
    shellcheck = require_packages("bookworm", "shellcheck") / "usr/bin/shellcheck"
    checked = subprocess.run([shellcheck, *scripts], capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr
