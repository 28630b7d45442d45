"""``min_healthy`` in both clients, and ``sync --min-healthy`` with proxies under load."""

import sys
from contextlib import ExitStack, suppress
from uuid import uuid4

import pytest

from anchor.client import Client
from tests.support.agent.discovery_programs import (
    SERVER,
    Load,
    Proxy,
    new_address,
    running,
    server_pid,
)
from tests.support.cli.processes import run
from tests.support.client.blocking_adapter import client_kind, pytest_generate_tests
from tests.support.cluster.processes import RESPONSE_SECONDS, ROOT, command, running_cluster
from tests.support.cluster.relay import Relay
from tests.support.cluster.secure import new_token, running_secure_cluster
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

__all__ = ["client_kind", "pytest_generate_tests"]  # run a test with both clients

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    certificates = create_pki(tmp_path_factory.mktemp("secure") / "s", "node1")
    with running_secure_cluster(certificates, 1) as cluster:
        yield cluster.nodes[0], certificates / "ca.crt"


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def test_a_view_keeps_failing_instances_if_it_may_read_their_records(secure, stack, caplog):
    (node, ca), changes = secure, []
    client, limited = (
        stack.enter_context(Client(node.url, ca=ca, token=token, timeout=RESPONSE_SECONDS))
        for token in (node.token, new_token(node, "limited", "services/")["token"])
    )
    registrations = [stack.enter_context(client.register("web", f"{h}:80")) for h in "abcd"]
    for each in registrations:
        each.wait_registered()
    view = stack.enter_context(client.service("web", min_healthy="50%", on_change=changes.append))
    plain = stack.enter_context(limited.service("web", min_healthy=0.5))

    def hosts(instances):
        return "".join(each.host for each in instances)

    for each, left in zip(registrations, ("bcd", "cd", "d", ""), strict=True):
        each.set_healthy(False)
        eventually("it has left", lambda left=left: hosts(plain.instances) == left)
    eventually("the view says so", lambda: "0 healthy and 2 failing or lost" in caplog.text)
    assert hosts(view.instances) == "cd"
    registrations[3].close()
    eventually("the stopped one has left", lambda: hosts(changes[-1]) == "bc")
    assert min(map(len, changes)) == 2
    assert caplog.text.count("grant read access to 'instance-states/services/web/'") == 1
    assert (view.error, plain.error) == (None, None)


def crash(client, root, hosts):
    """Leave a lost instance of ``web`` on each host."""
    with suppress(OSError), ExitStack() as opened:
        for host in hosts:
            registration = opened.enter_context(client.register("web", f"{host}:80", prefix=root))
            registration.wait_registered()
        raise OSError


def test_a_view_drops_an_address_that_a_service_which_it_may_read_takes(secure, stack, caplog):
    (node, ca), root = secure, f"{uuid4().hex}/"

    def client_for(*parts):
        prefixes = [f"{top}{root}{part}" for top in ("", "instance-states/") for part in parts]
        token = new_token(node, f"user-{uuid4().hex}", *prefixes)["token"]
        return stack.enter_context(Client(node.url, ca=ca, token=token, timeout=RESPONSE_SECONDS))

    def view_of(reader):
        return stack.enter_context(reader.service("web", prefix=root, min_healthy=1))

    def hosts(view):
        return "".join(each.host for each in view.instances)

    client = client_for("")
    views = [view_of(client)]
    for name in ("web", "api"):
        client.register(name, "a:80", prefix=root).wait_registered()
    crash(client, root, "bcd")
    assert "grant read access" not in caplog.text
    views.append(view_of(client_for("web/", "api/")))
    client.register("api", "d:81", prefix=root).wait_registered()
    eventually("all are kept", lambda: {*map(hosts, views)} == {"abcd"})
    api = client.register("api", "b:80", prefix=root)
    eventually("the healthy one's is dropped", lambda: {*map(hosts, views)} == {"acd"})
    api.close()
    client.register("api", "c:80", prefix=root, healthy=False)
    eventually("the failing one's is dropped", lambda: {*map(hosts, views)} == {"ad"})
    assert hosts(view_of(client)) == "ad"
    caplog.clear()
    assert hosts(view_of(client_for("web/"))) == "abcd"
    assert f"grant read access to '{root}' and 'instance-states/{root}'" in caplog.text


def test_a_view_that_keeps_nothing_asks_for_no_further_access(secure, stack, caplog):
    (node, ca), name = secure, uuid4().hex
    token = new_token(node, name, f"{name}/web/", f"instance-states/{name}/web/")["token"]
    client = stack.enter_context(Client(node.url, ca=ca, token=token, timeout=RESPONSE_SECONDS))
    with client.register("web", "a:80", prefix=name) as registration:
        registration.wait_registered()
    assert stack.enter_context(client.service("web", prefix=name, min_healthy=1)).instances == ()
    assert "grant read access" not in caplog.text


@pytest.mark.blocking
@pytest.mark.parametrize(
    ("is_lost", "sees_states", "flags"),
    [(True, True, ()), (True, True, ("--rollout=r",)), (False, True, ()), (False, False, ())],
)
def test_sync_empties_its_file_when_the_last_address_is_taken(
    secure, stack, tmp_path, is_lost, sees_states, flags
):
    (node, ca), root, out = secure, f"{uuid4().hex}/", tmp_path / "out"
    client = Client(node.url, ca=ca, token=node.token, timeout=RESPONSE_SECONDS)
    stack.enter_context(client)
    token = node.token if sees_states else new_token(node, uuid4().hex, root)["token"]
    (tmp_path / "token").write_text(token)
    (tmp_path / "t").write_text("[{% for each in instances %}{{ each.host }}{% endfor %}]")
    words = "sync", f"{root}web/", f"--template={tmp_path}/t", f"--to={out}", "--min-healthy=50%"
    access = f"--endpoints={node.url}", f"--ca={ca}", f"--token-file={tmp_path}/token"
    with ExitStack() as registered:
        if is_lost:
            crash(client, root, "a")
        else:
            registered.enter_context(client.register("web", "a:80", prefix=root))
        stack.enter_context(running([*command(), *words, *access, *flags], ROOT))
        eventually("it is listed", lambda: out.exists() and out.read_text() == "[a]")
    client.register("api", "a:80", prefix=root)
    eventually("it is dropped", lambda: out.read_text() == "[]")


def test_sync_without_access_to_the_records_warns_and_writes(secure, tmp_path):
    node, ca = secure
    (tmp_path / "token").write_text(new_token(node, "proxy", "services/")["token"])
    (tmp_path / "t").write_text("{{ services.api }}")
    flags = f"--endpoints={node.url}", f"--ca={ca}", "--token-file=token", "--min-healthy=50%"
    words = "sync", "services/web/", "--template=t", "--to=out", "--once", "--allow-empty"
    result = run(*words, *flags, cwd=tmp_path)
    assert result.stderr.count(b"grant read access") == 1
    assert b"the service api, which no prefix covers" in result.stderr
    assert (tmp_path / "out").read_text() == "[]"


@pytest.mark.extended
@pytest.mark.blocking
@pytest.mark.parametrize("flags", [(), ("--rollout=proxies",)], ids=["alone", "rollout"])
def test_half_of_the_servers_stay_in_use_when_all_lose_contact(flags, tmp_path, stack, capfd):
    node = stack.enter_context(running_cluster(tmp_path, 1)).nodes[0]
    client = stack.enter_context(Client(node.url, timeout=RESPONSE_SECONDS))
    addresses = [new_address() for _ in range(7)]
    servers = [
        stack.enter_context(running([sys.executable, "-I", "-S", SERVER, each], tmp_path))
        for each in addresses
    ]
    pids = [server_pid(each) for each in addresses]
    relays = [stack.enter_context(Relay(node.http_port)) for _ in range(6)]
    for relay, address in zip(relays, addresses, strict=False):
        remote = stack.enter_context(Client(relay.endpoint, timeout=RESPONSE_SECONDS))
        remote.register("web", address, ttl=3).wait_registered()
    proxies = [
        stack.enter_context(Proxy(kind, tmp_path, node.url, retries=True).running(*flags))
        for kind in ("nginx", "haproxy")
    ]
    loads = [Load(proxy) for proxy in proxies]

    def wait_until_served_by(*numbers):
        expected = {pids[each] for each in numbers}
        eventually(f"{numbers} serve", lambda: all(load.servers == expected for load in loads))

    with loads[0], loads[1]:
        for number, relay in enumerate(relays):
            relay.switch_to(None)
            eventually(
                "it expires", lambda n=number: len(client.keys("services/").entries) == 5 - n
            )
            wait_until_served_by(*range(min(number + 1, 3), 6))
        if flags:
            result = run("rollout", "proxies", "--wait=1m", f"--endpoints={node.url}")
            assert result.returncode == 0, result
        for proxy in proxies:
            proxy.restart_sync()
        client.register("web", addresses[6])
        wait_until_served_by(4, 5, 6)
    assert [load.failures for load in loads] == [[], []]
    assert "1 healthy and 2 failing or lost instances" in capfd.readouterr().err

    servers[4].kill()
    servers[4].wait()
    assert {proxy.status() for proxy in proxies for _ in range(6)} == {200}
    for relay in relays:
        relay.switch_to(node.http_port)
    eventually("all are back", lambda: all(p.lists(each) for p in proxies for each in addresses))
