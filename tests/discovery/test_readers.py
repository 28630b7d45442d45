"""CoreDNS, Prometheus, etcd's gRPC resolver and Python find the instances."""

import json
import re
import shutil
import socket
import struct
import urllib.request
from contextlib import ExitStack, suppress

import pytest

from anchor.client import Client
from tests.cli.processes import run
from tests.cluster.harness.secure import running_secure_cluster
from tests.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.conda import require_package
from tests.debian import require_packages
from tests.discovery import page
from tests.discovery.programs import new_address, register_command, running, server_pid
from tests.etcd.clients.programs import go_scenario, read_line
from tests.ports import free_ports
from tests.proxies import is_listening
from tests.waiting import eventually

A, SRV = 1, 33


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def read_name(message, offset):
    """Return a name in a DNS message and the offset after it (RFC 1035 §4.1.4)."""
    size = message[offset]
    if size >= 0xC0:
        return read_name(message, (size & 0x3F) << 8 | message[offset + 1])[0], offset + 2
    if not size:
        return "", offset + 1
    rest, end = read_name(message, offset + 1 + size)
    return f"{message[offset + 1 : offset + 1 + size].decode()}.{rest}", end


def records(port, name, kind):
    """Return the TTL of each address (A), or of each target and port (SRV)."""
    labels = b"".join(bytes([len(each)]) + each.encode() for each in name.split("."))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!2H", kind, 1)
    with socket.create_connection(("127.0.0.1", port), RESPONSE_SECONDS) as sock:
        sock.sendall(len(query).to_bytes(2) + query)
        size = int.from_bytes(sock.recv(2, socket.MSG_WAITALL))
        with sock.makefile("rb") as stream:
            message = stream.read(size)
    found, offset = {}, len(query)
    for _ in range(int.from_bytes(message[6:8])):
        offset = read_name(message, offset)[1] + 10
        ttl, size = struct.unpack_from("!IH", message, offset - 6)
        data = message[offset : offset + size]
        if kind == A:
            found[socket.inet_ntoa(data)] = ttl
        else:
            found[read_name(message, offset + 6)[0], int.from_bytes(data[4:6])] = ttl
        offset += size
    return found


def test_coredns_serves_the_healthy_instances_with_a_short_ttl(url, tmp_path, stack):
    (port,) = free_ports(1)
    changes = {
        ":53 {": f":{port} {{\n    bind 127.0.0.1",
        "http://host1:8001 http://host2:8001 http://host3:8001": url,
    }
    (tmp_path / "Corefile").write_text(page.file_text("Corefile", changes))
    stack.enter_context(running([require_package("coredns") / "coredns"], tmp_path))
    addresses = new_address("127.0.0.2"), new_address("127.0.0.3")
    commands = [register_command("/skydns/", address) for address in addresses]
    first, _ = [stack.enter_context(running(c, tmp_path, ANCHOR_ENDPOINTS=url)) for c in commands]
    client = stack.enter_context(Client(url))
    stack.enter_context(client.register("web2", "127.0.0.4:1", prefix="/skydns/internal/"))
    eventually("CoreDNS listens", lambda: is_listening(port))

    def hosts():
        return records(port, "web.internal.", A)

    eventually("both have a record", lambda: hosts().keys() == {"127.0.0.2", "127.0.0.3"})
    leading = next(iter(hosts()))
    eventually("the order changes", lambda: next(iter(hosts())) != leading)
    services = records(port, "web.internal.", SRV)
    assert {*hosts().values(), *services.values()} == {5}
    resolved = {f"{ip}:{each}" for name, each in services for ip in records(port, name, A)}
    assert resolved == set(addresses)

    first.terminate()
    eventually("the record is gone", lambda: hosts().keys() == {"127.0.0.3"})
    assert len(records(port, "web.internal.", SRV)) == 1
    assert server_pid(addresses[0]), "it still serves the clients that have cached the record"


def running_prometheus(directory, address, changes):
    program = require_packages("trixie", "prometheus") / "usr/bin/prometheus"
    text = page.file_text("prometheus.yml", {"10s": "1s", **changes})
    (directory / "prometheus.yml").write_text(f"global: {{scrape_interval: 1s}}\n{text}")
    flags = "--config.file=prometheus.yml", "--storage.tsdb.path=metrics", "--log.level=warn"
    return running([program, *flags, f"--web.listen-address={address}"], directory)


def scraped(address):
    """Return the labels and the value of each series that the test servers have delivered."""
    query = f"http://{address}/api/v1/query?query=server_pid"
    with suppress(OSError), urllib.request.urlopen(query, timeout=RESPONSE_SECONDS) as response:
        series = json.load(response)["data"]["result"]
        return [(each["metric"], int(each["value"][1])) for each in series]
    return None


def check_prometheus(stack, directory, changes, **variables):
    address, prometheus = new_address(), new_address()
    command = register_command("/health", address, "--meta=zone=a", "--meta=rack.row=7")
    register = stack.enter_context(running(command, directory, **variables))
    stack.enter_context(running_prometheus(directory, prometheus, changes))
    labels = {"__name__": "server_pid", "job": "services", "instance": address}
    labels |= {"service": "web", "zone": "a", "rack_row": "7"}
    assert eventually("it scrapes", lambda: scraped(prometheus)) == [(labels, server_pid(address))]

    def has_no_targets():
        with urllib.request.urlopen(f"http://{prometheus}/api/v1/targets") as response:
            return not json.load(response)["data"]["activeTargets"]

    register.terminate()
    eventually("the target is gone", has_no_targets)


def test_prometheus_scrapes_an_instance_with_its_labels(url, tmp_path, stack):
    last_lines = "".join(page.file_text("prometheus.yml").splitlines(keepends=True)[-2:])
    changes = {"https://host1:8001": url, last_lines: ""}
    check_prometheus(stack, tmp_path, changes, ANCHOR_ENDPOINTS=url)


def test_the_tokens_of_the_manual_suffice_for_an_instance_and_prometheus(tmp_path, stack):
    secure = tmp_path / "secure"
    assert run("secure", "new", str(secure), "--node=node1=127.0.0.1").returncode == 0
    url = stack.enter_context(running_secure_cluster(secure, 1)).nodes[0].url
    variables = {"ANCHOR_ENDPOINTS": url, "ANCHOR_CA": shutil.copy(secure / "ca.crt", tmp_path)}
    for user in ("web", "reader"):
        words = page.command_with(f"token new {user}")
        result = run(*words, f"--token-file={secure / 'admin.token'}", **variables)
        assert result.returncode == 0, result.stderr
        (tmp_path / f"{user}.token").write_bytes(result.stdout)
    changes = {"https://host1:8001": url}
    variables["ANCHOR_TOKEN_FILE"] = str(tmp_path / "web.token")
    check_prometheus(stack, tmp_path, changes, **variables)


def test_the_grpc_resolver_of_etcd_calls_the_healthy_instances(url, stack):
    first, second, other = addresses = [new_address() for _ in range(3)]
    client = stack.enter_context(Client(url))
    registration = stack.enter_context(client.register("web", first, meta={"zone": "a"}))
    stack.enter_context(client.register("web2", other))
    registration.wait_registered(RESPONSE_SECONDS)
    target = re.search(r'"(etcd:.*?)"', page.TEXT)[1]
    with go_scenario("resolve", url, target, *addresses) as program:

        def servers():
            print(10, file=program.stdin, flush=True)
            responders = set(read_line(program).split())
            assert responders, "a call has failed"
            return responders

        assert servers() == {first}
        stack.enter_context(client.register("web", second, meta={"zone": "b"}))
        eventually("both get calls", lambda: servers() == {first, second})
        registration.set_healthy(False, "the test says so")
        eventually("only the healthy one gets calls", lambda: servers() == {second})


def test_the_python_example_finds_its_own_instance(url, capsys):
    with Client(url) as client:
        eventually("no instance is left", lambda: not client.keys("services/").entries)
        exec(page.file_text("discovery.py"), {"client": client})  # noqa: S102 - the manual's code
        assert capsys.readouterr().out == "['10.0.0.7:8080']\n"
        assert not client.keys("services/").entries
