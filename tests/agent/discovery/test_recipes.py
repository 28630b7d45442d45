"""The manual's recipes for a new nginx host, HAProxy's reloads, and health checks."""

import getpass
import os
import shlex
import socket
from contextlib import ExitStack

import pytest

from anchor.client import Client
from tests.support.agent import discovery_page as page
from tests.support.agent.discovery_programs import Proxy, new_address, running
from tests.support.cli.processes import COMMAND, run
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.ports import free_ports
from tests.support.programs.debian import require_packages
from tests.support.programs.proxies import nginx_program, running_nginx
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

MARIADB = (
    "mariadb-server-core", "mariadb-client-core", "mariadb-client", "liburing2", "libnuma1",
    "libpmem1", "libndctl6", "libdaxctl1", "libkmod2", "libncurses6", "libedit2", "libaio1",
)  # fmt: skip


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def client(url):
    with Client(url, timeout=RESPONSE_SECONDS) as connected:
        yield connected


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def test_a_new_nginx_gets_two_services_with_any_weights(url, client, tmp_path):
    (port,), names = free_ports(1), ("web", "shop")

    def sync(name, part, changes):
        (tmp_path / "upstream.j2").write_text(page.file_text("upstream.j2", {"web": name}))
        words = page.command_with(part, {"/etc/nginx/conf.d/": "", "web": name, **changes})
        result = run(*words, cwd=tmp_path, ANCHOR_ENDPOINTS=url)
        assert result.returncode == 0, result.stderr

    for name in names:
        sync(name, "--once", {})
    sites = "".join(f"location /{name} {{ proxy_pass http://{name}; }}" for name in names)
    block = f"include web.conf; include shop.conf; server {{ listen 127.0.0.1:{port}; {sites} }}"
    nginx = shlex.join([str(nginx_program()), f"-p{tmp_path}", f"-cnginx-{port}.conf", "-estderr"])
    with running_nginx(tmp_path, port, block):
        for name in names:
            for weight in ("0", "-1", "0.5", "3", "9" * 30, "heavy"):
                client.register(name, new_address(), meta={"weight": weight}).wait_registered()
            sync(name, "nginx -t", {"-- nginx -s reload": "--once", "nginx -t": f"{nginx} -t"})
            text = (tmp_path / f"{name}.conf").read_text()
            assert (text.count(" down;"), text.count(" weight=")) == (3, 2)


def test_an_open_connection_does_not_keep_an_old_haproxy_running(url, client, tmp_path, stack):
    proxy = Proxy("haproxy", tmp_path, url)
    template = proxy.directory / "haproxy.j2"
    template.write_text(page.adapted(template.read_text(), {"after 5m": "after 1s", "50s": "1h"}))
    stack.enter_context(proxy.running())
    idle = stack.enter_context(
        socket.create_connection(("127.0.0.1", proxy.port), RESPONSE_SECONDS)
    )
    idle.sendall(b"GET / HTTP/1.1\r\n")
    client.register("web", new_address())
    idle.recv(1)
    eventually("the old process has ended", lambda: not proxy.has_old_workers)


def test_the_curl_check_accepts_a_name_and_a_private_ca(url, client, tmp_path, stack):
    (port,), secure = free_ports(1), tmp_path / "secure"
    assert run("secure", "new", str(secure), "--node=api=api.internal").returncode == 0
    files = f"ssl_certificate {secure}/api/node.crt; ssl_certificate_key {secure}/api/node.key;"
    words = page.command_with("curl", {"10.0.0.8": "127.0.0.1", "8443": port})
    stack.enter_context(running([*COMMAND, *words], secure, ANCHOR_ENDPOINTS=url, no_proxy="*"))
    with running_nginx(
        tmp_path, port, f"server {{ listen 127.0.0.1:{port} ssl; {files} return 200; }}"
    ):
        eventually("it is registered", lambda: client.keys("services/api/").entries)
    eventually("it has left", lambda: not client.keys("services/api/").entries)


def test_the_mariadb_check_aborts_no_connection(url, client, tmp_path, stack):
    """MariaDB blocks a host after ``max_connect_errors`` aborted connections."""
    (port,), root = free_ports(1), require_packages("bookworm", *MARIADB)
    variables = {
        "PATH": f"{root}/usr/bin:{os.environ['PATH']}",
        "LD_LIBRARY_PATH": ":".join(map(str, root.glob("**/lib/*-linux-gnu"))),
        "ANCHOR_ENDPOINTS": url,
    }
    server = [
        root / "usr/sbin/mariadbd", "--no-defaults", f"--basedir={root}/usr", "--socket=socket",
        f"--datadir={tmp_path}", "--bind-address=127.0.0.1", f"--port={port}", "--log-error=db.log",
        "--skip-grant-tables", f"--user={getpass.getuser()}",
    ]  # fmt: skip
    (tmp_path / "check.cnf").write_text("[client]\nuser=health\n")
    words = page.command_with("mariadb", {"10.0.0.9": "127.0.0.1", "3306": port})
    stack.enter_context(running([*COMMAND, *words], tmp_path, **variables))
    with running(server, tmp_path, **variables):
        eventually("it is registered", lambda: client.keys("services/db/").entries)
        assert "Aborted connection" not in (tmp_path / "db.log").read_text()
        socket.create_connection(("127.0.0.1", port)).close()  # as ``--check tcp`` does
        eventually("it objects", lambda: "Aborted connection" in (tmp_path / "db.log").read_text())
    eventually("it has left", lambda: not client.keys("services/db/").entries)
