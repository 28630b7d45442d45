"""The standalone file on a host without Python."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import ExitStack

import pytest

from anchor.conventions.jobs import Record
from tests.packaging.bare_host import BareHost
from tests.support.backup.location_keys import new_identity
from tests.support.cli.namespaces import NAMESPACE
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.processes import children_of
from tests.support.packaging import smoke
from tests.support.packaging.built_file import serve
from tests.support.ports import HTTP_PORT_OFFSET, consecutive_ports
from tests.support.programs import debian
from tests.support.programs.seaweedfs import WRITER
from tests.support.testing.programs import PYTEST, output_of, python
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

DEBIAN_CA_STORE = "etc/ssl/certs/ca-certificates.crt"
RHEL_CA_STORE = "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem"
RHEL_CA_LINKS = ("etc/pki/tls/cert.pem", "etc/pki/tls/certs/ca-bundle.crt")
APPLICATION_TEST = """
def test_a_restart(anchor_node, anchor_client):
    anchor_client.put("greeting", "hello")
    anchor_node.kill()
    anchor_node.start()
    assert anchor_client.get("greeting") == b"hello"
"""


@pytest.fixture(scope="session")
def unpacked(tmp_path_factory):
    return tmp_path_factory.mktemp("unpacked")


@pytest.fixture
def host(standalone, unpacked, tmp_path):
    yield BareHost(tmp_path / "host", standalone, unpacked)
    shutil.rmtree(tmp_path / "host")


@pytest.fixture
def start_node(host, tmp_path):
    """A function that starts a node, and returns it with the flag that selects it."""

    def start(*flags, port=None, **variables):
        port = port or consecutive_ports(1)
        command = host.command("--id=a", f"--port={port}", *flags, **variables)
        node = smoke.start(command, tmp_path, "node", cleanup)
        endpoint = f"--endpoints=localhost:{port + HTTP_PORT_OFFSET}"
        host.output_of("ready", "--wait=2m", endpoint)
        return node, endpoint

    with ExitStack() as cleanup:
        yield start
    print(smoke.logs(tmp_path))


def trust_like_rhel(host):
    """Move the host's CA certificates from Debian's path to RHEL's."""
    host.add(host.root / DEBIAN_CA_STORE, RHEL_CA_STORE)
    shutil.rmtree(host.root / "etc/ssl/certs")
    (host.root / "etc/pki/tls/certs").mkdir(parents=True)
    (host.root / "etc/ssl/certs").symlink_to("../pki/tls/certs")
    for link in RHEL_CA_LINKS:
        (host.root / link).symlink_to(f"/{RHEL_CA_STORE}")


def test_three_nodes_form_a_cluster(host, tmp_path):
    serve(*host.command(), directory=tmp_path)


def test_a_client_verifies_a_node_with_the_ca_store_of_the_host(host, start_node):
    host.output_of("secure", "new", "/secure", "--node=a=localhost")
    _, endpoint = start_node("--secure=/secure/a")
    host.output_of("put", "greeting", "hello", endpoint)
    shutil.rmtree(host.root / "root/.config")  # its link leads to the CA
    get = ("get", "greeting", endpoint.replace("=", "=https://"), "--token-file=secure/admin.token")
    assert "certificate" in host.run(*get).stderr
    host.add(host.root / "secure/ca.crt", DEBIAN_CA_STORE)
    assert host.output_of(*get) == "hello"
    trust_like_rhel(host)
    assert host.output_of(*get) == "hello"


def test_an_encrypted_backup_is_restored_from_s3_over_https(host, start_node, s3):
    variables = {**WRITER, "AWS_ENDPOINT_URL": s3.server.tls_endpoint}
    port = consecutive_ports(1)
    node, endpoint = start_node(port=port)
    host.output_of("put", "greeting", "hello", endpoint)
    node.stop(signal.SIGTERM)

    host.add(s3.server.ca_file, DEBIAN_CA_STORE)
    flags = (f"--backup-to={s3.address}", f"--backup-recipient={new_identity(host.root / 'key')}")
    node, _ = start_node(*flags, port=port, **variables)
    pattern = re.compile(r"backed up .*? to (s3://\S+\.age)")
    backup = eventually("a backup exists", lambda: pattern.search(node.log.read_text()), 300)[1]
    node.stop(signal.SIGTERM)

    trust_like_rhel(host)
    flags = ("--identity=/key", "--id=a", f"--port={port}", "--dir=/restored")
    host.output_of("snapshot", "restore", backup, *flags, **variables)
    start_node("--dir=/restored", port=port)
    assert host.output_of("get", "greeting", endpoint) == "hello"


def test_the_dashboard_uses_the_terminfo_of_the_host(host):
    flags = ("--tui", "--id=a", f"--port={consecutive_ports(1)}")
    command = host.command(*flags, TERM="xterm-256color")
    with Terminal(command=command) as terminal:
        terminal.shows("install ncurses-base")
    entry = "lib/terminfo/x/xterm-256color"
    host.add(debian.require_packages("bookworm", "ncurses-base") / entry, entry)
    with Terminal(command=command) as terminal:
        terminal.shows("a leads")


def test_cron_uses_the_time_zones_of_the_host(host, start_node):
    zone = "usr/share/zoneinfo/Asia/Kathmandu"
    host.add(debian.require_packages("bookworm", "tzdata") / zone, zone)
    _, endpoint = start_node()
    host.output_of("put", "job.ticks", Record(0, "earlier", "", ((0, 0),)).encode(), endpoint)
    cron = ("cron", "job", "* * * * *", "--timezone=Asia/Kathmandu", endpoint)
    script = "echo $ANCHOR_TICK_TIME; read _ _ _ cron _ < /proc/$PPID/stat; kill $cron"
    result = host.run(*cron, "--", "sh", "-c", script)
    assert result.stdout.endswith(":00+05:45\n"), result.stderr


def test_exec_as_pid_1_passes_on_a_signal_and_the_exit_code(host, start_node):
    _, endpoint = start_node()
    host.output_of("put", "app/greeting", "hello", endpoint)
    script = "trap 'exit 7' TERM; sleep 600 & echo $GREETING from a child of $PPID; wait"
    command = [*NAMESPACE, *host.command("exec", "app/", endpoint, "--", "sh", "-c", script)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as container:
        try:
            assert container.stdout.readline() == "hello from a child of 1\n"
            os.kill(children_of(container.pid)[0], signal.SIGTERM)
            assert container.wait(60) == 7
        finally:
            container.kill()


@pytest.mark.parametrize("mode", [0o755, 0o644], ids=["executable", "downloaded"])
def test_the_fixtures_need_no_python_on_the_path(mode, host, unpacked, tmp_path):
    """The test runner needs a Python, so it runs outside the root, with the root's programs."""
    file = host.root / "bin/anchor.pyz"
    file.chmod(mode)
    (tmp_path / "test_application.py").write_text(APPLICATION_TEST)
    variables = {"ANCHOR_BINARY": str(file), "PATH": str(file.parent), "SHIV_ROOT": str(unpacked)}
    assert "1 passed" in output_of(python(tmp_path, *PYTEST, "test_application.py", **variables))
