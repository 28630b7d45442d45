"""CoreDNS, Prometheus, etcd's gRPC resolver and Python find the instances."""

import json
import re
import shutil
import urllib.request
from contextlib import ExitStack

import pytest

from anchor.cli.usage import manual
from anchor.client import Client
from tests.support.agent import discovery_page as page
from tests.support.agent.discovery_programs import (
    new_address,
    register_command,
    running,
    server_pid,
)
from tests.support.agent.readers import SRV, A, records, running_prometheus, scraped
from tests.support.cli.processes import run
from tests.support.cluster.processes import RESPONSE_SECONDS, running_cluster
from tests.support.cluster.secure import running_secure_cluster
from tests.support.docs.recipes import running_three_hosts
from tests.support.etcd.client_programs import go_scenario, read_line
from tests.support.ports import free_ports
from tests.support.programs.conda import require_package
from tests.support.programs.proxies import is_listening
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def test_coredns_serves_the_healthy_instances_with_a_short_ttl(tmp_path, stack):
    cluster, recipes = stack.enter_context(running_three_hosts(tmp_path))
    (port,) = free_ports(1)
    corefile = recipes.configuration("discovery", "Corefile", "coredns")
    local = {":53 {": f":{port} {{\n    bind 127.0.0.1"}
    (tmp_path / "Corefile").write_text(page.adapted(corefile, local))
    stack.enter_context(running([require_package("coredns") / "coredns"], tmp_path))
    addresses = new_address("127.0.0.2"), new_address("127.0.0.3")
    commands = [register_command("--prefix /skydns/", address) for address in addresses]
    first, _ = [stack.enter_context(running(c, tmp_path, **recipes.variables)) for c in commands]
    node = cluster.nodes[0]
    client = stack.enter_context(Client(node.url, ca=recipes.ca, token=node.token))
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
    reference = (manual.DIRECTORY / "reference-discovery.md").read_text()
    target = re.search(r'"(etcd:.*?)"', reference)[1]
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
