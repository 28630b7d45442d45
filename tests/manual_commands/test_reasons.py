"""The README's reasons to choose anchor, where the tests of the pages do not show them."""

import json
import re
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from tests.support.agent.discovery_programs import SERVER, server_pid
from tests.support.agent.readers import A, records, running_prometheus, scraped
from tests.support.console.chromium import running_browser, unpack
from tests.support.console.key_store import press, submit
from tests.support.console.tabs import Tabs
from tests.support.docs.recipes import Recipes
from tests.support.programs.conda import require_package
from tests.support.programs.debian import require_packages
from tests.support.programs.proxies import is_listening
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

ADDRESS = "10.0.0.7:8080"
REGISTER = f"./anchor.pyz register web {ADDRESS} --check tcp"


@pytest.fixture(scope="module")
def coredns():
    return require_package("coredns") / "coredns"


@pytest.fixture(scope="module")
def prometheus():
    require_packages("trixie", "prometheus")


@pytest.fixture(scope="module")
def chromium():
    unpack()


def test_a_change_stops_at_the_first_host_where_it_fails(shell, admin):
    shell.log_in("shop")
    shell.script("reload", 'if grep -q bad "$1"; then echo "$1" >> failures; exit 1; fi')
    sync = "./anchor.pyz sync shop/ --rollout rollouts/shop --to {0} -- ./reload {0}"
    rollout = "./anchor.pyz rollout rollouts/shop"
    with shell.running(sync.format("a.json")), shell.running(sync.format("b.json")):
        shell.run(f"{rollout} --wait 2m --min-hosts 2")
        admin.put("shop/pool", "bad")
        eventually("one host skips it", lambda: " held" in shell.run(f"{rollout} || true"))
        eventually("both are good", lambda: shell.read("a.json") == shell.read("b.json"))
        assert json.loads(shell.read("a.json")) == {"pool": "12"}
        assert shell.read("failures") in {"a.json\n", "b.json\n"}


@pytest.mark.usefixtures("prometheus")
def test_prometheus_and_coredns_find_an_instance_until_it_drains(coredns, past, shell):
    shell.log_in_with("dns", "/skydns/", "instance-states//skydns/")
    recipes = Recipes(past.nodes, past.secure)
    shell.write("Corefile", recipes.configuration("discovery", "Corefile", "coredns"))
    changes = {
        "host1:8001/services": "localhost:8001/services?prefix=/skydns/internal/",
        "reader.token": "secure/dns.token",
    }
    register = f"{REGISTER} --prefix /skydns/internal/ --drain 10m -- python3 {SERVER} {ADDRESS}"
    shell.script("register", f"echo $$ > register.pid; exec {register}")
    with (
        shell.running("./register"),  # its second SIGTERM ends the drain
        shell.running(str(coredns)),
        running_prometheus(shell.directory, "127.0.0.1:9090", changes),
    ):
        ((labels, pid),) = eventually("it is scraped", lambda: scraped("127.0.0.1:9090"))
        assert (labels["service"], labels["instance"]) == ("web", ADDRESS)
        eventually("CoreDNS listens", lambda: is_listening(53))
        assert records(53, "web.internal.", A).keys() == {"10.0.0.7"}
        shell.run('kill "$(cat register.pid)"')
        eventually("the record is gone", lambda: not records(53, "web.internal.", A))
        assert server_pid(ADDRESS) == pid


def test_the_archive_checks_itself_and_restores_a_second_of_last_week(past, shell):
    past.kill_all()
    for node in past.nodes:
        node.start(ANCHOR_BACKUP_VERIFY_EVERY="1h")  # the last check was two hours ago
    doctor, recent = "./anchor.pyz doctor || true", r"a restore succeeded [\d.]+ m?s ago"
    eventually("it is checked", lambda: re.search(recent, shell.run(doctor)))
    log = f"./anchor.pyz log app/flag --archive {past.archive} --since 8d --until 6d --json"
    changed = datetime.fromisoformat(json.loads(shell.run(log))["time"]).astimezone(UTC)
    before, after = (f"{changed + timedelta(seconds=each):%FT%TZ}" for each in (-0.001, 1))
    export = f"./anchor.pyz export --prefix app/flag --archive {past.archive} --at {before}"
    assert json.loads(shell.run(export))["value"] == "etcd"
    for node in past.nodes:
        node.lose_disk()
    shell.run(f"./anchor.pyz snapshot restore {past.archive} --to {after} --id node1")
    past.start()
    assert shell.run("./anchor.pyz get app/flag") == "archived"


@pytest.mark.usefixtures("chromium")
def test_the_console_undoes_a_change_from_before_the_upgrade(past, admin):
    revision = admin.entry("shop/pool").mod_revision
    token = past.token_file("deployer").read_text().strip()
    with running_browser() as browser, closing(Tabs(browser)) as tabs:
        page = tabs.open(past.nodes[0], f"history?revision={revision}", token=token)
        press(page, "Undo…")
        expect(page.get_by_role("dialog")).to_contain_text("shop/pool")
        submit(page, "Change 1 key")
    assert admin.get("shop/pool") == b"11"


def test_the_command_that_doctor_prints_brings_a_dead_member_back(past, shell):
    shell.run("./anchor.pyz leader transfer node1")
    past.nodes[2].kill()
    fix = re.search(r"WARN +members .*\n.*\n +(.*) && (.*)", shell.run("./anchor.pyz doctor"))
    shell.run(fix[1])
    with shell.running(fix[2]):
        shell.run("./anchor.pyz ready --wait 2m --endpoints localhost:8003")
        assert shell.run("./anchor.pyz get app/flag --endpoints localhost:8003") == "recent"
