"""``services``, and ``sync`` with a template of instances, on a real node."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest

from anchor.client import Client
from anchor.conventions import instances
from tests.support.agent.syncing import RECORD, running_sync, text_of, wait_for_text
from tests.support.cli.processes import run
from tests.support.cluster.processes import running_cluster

pytestmark = pytest.mark.system

TEMPLATE = "[{{ instances | map(attribute='address') | join(' ') }}]"
TO_FILE = "--template=app.j2", "--to=app.txt"


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("cluster"), 1) as cluster:
        yield cluster.nodes[0].url


@pytest.fixture
def client(url, tmp_path):
    (tmp_path / "app.j2").write_text(TEMPLATE)
    with Client(url, timeout=60) as connected:
        yield connected
        for each in connected.keys().entries:
            connected.delete(each.key)


def put(client, service, address, hours=0, **meta):
    instance = instances.new_instance(service, address, meta)
    value = instances.encode(instance, datetime.now(UTC) - timedelta(hours=hours))
    return client.put(f"services/{service}/{instance.id}", value)


def test_services_lists_addresses_ages_and_metadata(url, client):
    put(client, "web", "a:80", hours=3, zone="a", tier="x")
    put(client, "web-admin", "b:80", hours=5)
    client.put("services/db/1", '{"Addr": "c:5432"}')
    client.put("services/web/bad", "secret")
    warning = rb"anchor: warning: skipped the key 'services/web/bad': the value is not .*\n"

    result = run("services", ANCHOR_ENDPOINTS=url)
    assert result.stdout.decode().splitlines() == [
        "SERVICE    ADDRESS  AGE  METADATA",
        "db         c:5432   -    -",
        "web        a:80     3 h  tier=x, zone=a",
        "web-admin  b:80     5 h  -",
    ]
    assert (result.returncode, bool(re.fullmatch(warning, result.stderr))) == (0, True)

    result = run("services", "web", "--json", "--prefix", "services", ANCHOR_ENDPOINTS=url)
    (listed,) = json.loads(result.stdout)["instances"]
    assert datetime.fromisoformat(listed.pop("since")) < datetime.now(UTC)
    place = {"host": "a", "port": 80, "address": "a:80"}
    assert listed == {"service": "web", "id": "a-80", **place, "meta": {"tier": "x", "zone": "a"}}
    assert re.fullmatch(warning, result.stderr)


def test_services_says_how_to_add_an_instance(url):
    result = run("services", "web", "--prefix=my dns", ANCHOR_ENDPOINTS=url)
    assert (result.returncode, result.stdout) == (0, b"")
    assert result.stderr.endswith(
        b"'my dns/web/'; add one with: register web HOST:PORT --prefix 'my dns/'\n"
    )


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("services", "services/web"), b"cannot be the name of a service"),
        (("sync", "services/web", *TO_FILE), b"write sync services/web/"),
    ],
)
def test_a_name_and_a_prefix_are_not_confused(url, words, message):
    result = run(*words, ANCHOR_ENDPOINTS=url)
    assert (result.returncode, message in result.stderr) == (2, True)


def test_sync_keeps_the_file_when_only_malformed_values_remain(url, client, tmp_path):
    client.put("services/web/bad", "x")
    (tmp_path / "app.txt").write_text("old")
    result = run("sync", "services/web/", *TO_FILE, "--once", cwd=tmp_path, ANCHOR_ENDPOINTS=url)
    assert (result.returncode, b"no key is a valid instance" in result.stderr) == (3, True)
    assert text_of(tmp_path / "app.txt") == "old"


@pytest.mark.parametrize("rollout", [(), ("--rollout=rollouts/web",)], ids=["alone", "rollout"])
def test_sync_reloads_only_when_the_instances_differ(url, client, tmp_path, rollout):
    put(client, "web", "a:80", hours=1)
    words = "services/web/", *TO_FILE, "--allow-empty", *rollout, *RECORD
    with running_sync(url, tmp_path, *words) as sync:
        wait_for_text(tmp_path / "reloads", "[a:80]")
        put(client, "web", "a:80")
        client.put("services/web/bad", "x")
        sync.wait_for("skipped the key 'services/web/bad'")
        client.delete("services/web/a-80")
        wait_for_text(tmp_path / "reloads", "[a:80][]")
        put(client, "web", "b:80")
        wait_for_text(tmp_path / "reloads", "[a:80][][b:80]")
        assert sync.errors.count("skipped") == 1
        client.delete("services/web/bad")
        client.delete("services/web/b-80")
        wait_for_text(tmp_path / "reloads", "[a:80][][b:80][]")
