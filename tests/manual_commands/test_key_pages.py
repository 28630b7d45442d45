"""The README, and the pages on keys, their history and the APIs."""

import json
import re
from datetime import UTC, datetime, timedelta

import pytest
import yaml

from tests.support.etcd.servers import running_etcd
from tests.support.programs import conda
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

CONSUL_EXPORT = {"consul kv export app/": """echo '[{"key":"app/c","flags":0,"value":"MQ=="}]'"""}


def values(client, prefix):
    return {each.key.decode().removeprefix(prefix): each.value for each in client.items(prefix)}


def test_readme(page, shell):
    prefixes = "hello", "mykey", "greeting", "nightly/", "web/", "db/"
    shell.log_in_with("ann", *prefixes, "services/web/", "instance-states/services/web/")
    assert (page.run("pool 50"), page.run("pool 0")) == ("OK", "OK")
    mistake = re.search(r"^(\d+) .* ann +put +db/pool  # Tune", page.run("log db/"), re.MULTILINE)
    assert "Changed 1 key" in page.run("undo 3", {"undo 3": f"undo {mistake[1]}"})
    assert page.run("get db/pool") == "50"
    page.replay("Quick start")
    assert page.run("-d myvalue") == "OK"
    assert page.run("kv/mykey") == "myvalue"
    assert page.run("put greeting hello") == "OK"
    assert page.run("get greeting") == "hello"
    assert page.run("etcdctl") == "greeting\nhello"
    assert page.run("lock nightly") == "locked"
    added = re.findall(r"added (\S+)", page.run("diff --from"))
    assert added == ["db/pool", "greeting", "hello", "mykey"]
    page.run("put web/")
    assert yaml.safe_load(page.run("sync web/")) == {"db": {"host": "db1"}}
    assert page.run("exec web/") == "db1"
    with page.running("register web") as output:
        eventually("it is registered", lambda: "registered 127.0.0.1:8080" in output())
        assert "127.0.0.1:8080" in page.run("pyz services")

    shell.log_in("prometheus")
    with shell.terminal(page.take("dashboard")) as terminal:
        terminal.shows("3 of 3 voters up")
        terminal.type("q")
        assert terminal.end() == 0


def test_start(page, shell, past, admin):
    admin.put("private/key", "the user may not read this")
    shell.log_in_with("app", "nightly/")
    page.replay("Taking the first steps")
    denials = re.findall(rb'denied [^"]*', past.nodes[0].request("GET", "/events")[2])
    assert not denials
    usage = page.run("pyz du")
    assert ("app/" in usage, "private/" in usage) == (True, False)
    for _ in range(20):
        admin.get("app/mode")
    assert "app/mode" in page.run("top --once")

    shell.log_in("prometheus")
    assert "app/mode" not in page.run("pyz slow")
    assert "3 of 3 voters" in page.run("doctor")

    shell.log_in("admin")
    before = values(admin, "")
    assert "p99" in page.run("bench").lower()
    assert values(admin, "") == before
    assert "node3" in page.run("leader transfer")
    page.run("kill -9")
    assert page.run("get app/mode") == "live"
    members = page.run("members")
    assert sorted(re.findall(r"^node\d", members, re.MULTILINE)) == ["node1", "node2", "node3"]
    assert re.search(r"node[12] +leader", members)


def test_keys(page, shell, admin):
    shell.log_in_with("app", "maintenance", "queue/")
    shell.write("logo.png", "\x00PNG\n")
    shell.variables["EDITOR"] = "sed -i s/db1/db2/"
    page.run("put app/db/host")
    page.run("put app/logo")
    assert page.run("get app/db/host") == "db1"
    assert json.loads(page.run("--json"))["mod_revision"] == admin.entry("app/db/host").mod_revision
    keys = ["app/db/host", "app/flag", "app/logo", "app/x"]
    assert page.run("ls app/").split() == keys
    assert [json.loads(line)["key"] for line in page.run("get --prefix").splitlines()] == keys
    page.run("edit")
    assert admin.get("app/db/host") == b"db2"
    page.run("del app/db/host")
    assert re.findall(r"app/\w+", page.run("--dry-run")) == keys[1:]
    revision = re.search(r"at revision (\d+)", page.run("del --prefix"))[1]
    assert values(admin, "app/") == {}
    shell.confirm(page.take("undo", {"41": revision}))
    assert values(admin, "app/") == {"flag": b"recent", "logo": b"\x00PNG\n", "x": b"from-etcd"}

    admin.put("app/colour", "red\n")
    rename = page.take("app/colour")
    shell.run(rename)
    assert (admin.get("app/colour"), admin.get("app/color")) == (None, b"red\n")
    admin.put("app/colour", "blue")
    shell.run(rename, code=4)
    assert (admin.get("app/colour"), admin.get("app/color")) == (b"blue", b"red\n")
    admin.delete_prefix("app/colo")

    page.run("--if-absent")
    swap = page.take("--if-revision", {"57": admin.entry("app/owner").mod_revision})
    assert shell.run(swap) == "OK"
    shell.run(swap, code=4)
    page.run("--ttl")
    assert "ends" in json.loads(shell.run("./anchor.pyz get maintenance --json"))
    with page.running("watch app/") as output:
        eventually("it replays the changes", lambda: "bob" in output())
    shell.script("process-queue.sh", "echo ran; ./anchor.pyz ls queue/")
    with page.running("watch queue/") as output:
        eventually("the first run", lambda: "ran" in output())
        admin.put("queue/1", "")
        eventually("the second run", lambda: "queue/1" in output())
    check_imports(page, shell, admin)


def check_imports(page, shell, admin):
    shell.write("service.properties", "port=80\n")
    shell.write("nested.yaml", "db: {user: ann}\n")
    shell.write("config/flag", "imported")
    page.run("service.properties")
    page.run("nested.yaml")
    assert "app/x" in page.run("--prune --dry-run")
    assert (admin.get("app/port"), admin.get("app/db/user")) == (b"80", b"ann")
    before = values(admin, "app/")
    printed = page.run("--prune --yes") + shell.errors
    page.run("export --prefix")
    shell.run(f"./anchor.pyz {re.search(r'undo [0-9].*', printed)[0]} --yes")
    assert values(admin, "app/") == before
    assert json.loads(shell.read("app.jsonl")) == {"key": "app/flag", "value": "imported"}
    page.run("consul", CONSUL_EXPORT)
    assert values(admin, "app/") == before | {"c": b"1"}


def test_history(page, shell, admin):
    shell.log_in("app")
    for _ in range(2):  # the page has each of these twice
        revision = admin.put("app/x", "wrong").revision
        assert re.search(rf"{revision} .* admin +put +app/x$", page.run("log app/"))
        assert "'wrong' -> 'from-etcd'" in shell.confirm(page.take("undo", {"4711": revision}))
    admin.put("app/flag", "wrong")
    assert page.run("diff app/").endswith("app/flag\n-recent\n+wrong")
    earlier = datetime.now().astimezone() - timedelta(hours=1)
    assert page.run("--at", {"2026-03-01 09:30": f"{earlier:%F %R}"}) == "recent"
    shell.confirm(page.take("revert"))
    assert values(admin, "app/") == {"flag": b"recent", "x": b"from-etcd"}

    shell.log_in("admin")
    shell.run("./anchor.pyz compact --erase --yes")
    assert shell.run("./anchor.pyz log nightly/") == ""


def test_http(page, shell, admin):
    shell.log_in_with("app", "workers/", "counter", "order")
    shell.log_in("admin")
    shell.run("./anchor.pyz user grant app --write-key a --write-key b")
    shell.log_in("app")
    start = admin.keys().revision
    assert [page.run("kv/app/flag") for _ in range(2)] == ["OK", "on"]
    assert json.loads(page.run("Accept"))["version"] == 4
    assert [e["value"] for e in json.loads(page.run("values="))["entries"]] == ["on", "from-etcd"]
    assert page.run("wait=30s") == "on"
    shell.variables["TOKEN"] = shell.read("secure/app.token").strip()
    assert page.run("Bearer", {"curl": "curl --disable"}) == "from-etcd"  # without .curlrc
    assert (page.run("ttl=15s"), page.run("DELETE"), page.run("-d 41")) == ("OK",) * 3
    page.run("etag=")
    assert page.run("-d 42") == "OK"
    assert json.loads(page.run("-d 42"))["status"] == 412
    assert ["x-replayed: true" in page.run("order").lower() for _ in range(2)] == [False, True]

    page.run("session=")
    assert page.run("workers/8") == "OK"
    numbered = 'curl -X PUT localhost:8001/kv/a -d 1 -H "X-Session: $session" -H "X-Sequence: 1"'
    assert shell.run(numbered) == "OK"
    assert json.loads(page.run("keepalive"))["ttl_seconds"] == 60
    page.run("DELETE")
    assert admin.get("workers/8") is None

    with page.running("/watch", {"57": start}) as output:
        eventually("it replays the changes", lambda: '"delete"' in output())
    assert [c["type"] for c in json.loads(page.run("/history"))["changes"]] == ["put", "delete"]
    then = json.loads(page.run("/revision"))["revision"]
    assert start - 100 < then <= start
    assert "app/" not in page.run("/diff", {"4700": then - 1000})
    earlier = datetime.now(UTC) - timedelta(hours=1)
    assert page.run("?at=", {"2026-03-01T09:30": f"{earlier:%FT%R}"}) == "recent"
    admin.put("b", "")
    page.run("x-ndjson")
    assert (admin.get("a"), admin.get("b")) == (b"1", None)


def test_etcd(page, shell, admin):
    shell.log_in_with("app", "greeting")
    assert page.run("put greeting") == "OK"
    with page.running("watch") as output:
        eventually("it sees a change", lambda: admin.put("app/w", "1") and "app/w" in output())
    assert json.loads(page.run("kv/range"))["kvs"][0]["value"] == "aGVsbG8="
    assert page.run("kv/greeting") == "hello"
    page.run("consul", CONSUL_EXPORT)
    assert admin.get("app/c") == b"1"

    shell.log_in("admin")
    page.run("TOKEN=")
    assert page.run("billing:") == "app/x\nfrom-etcd"
    for user in "patroni", "apisix":  # tests/compatibility uses these tokens
        page.run(f"token new {user}")
    page.omit("Moving from etcd to anchor")  # which is how this cluster began
    page.omit("Moving from etcd with TLS")
    page.run("save anchor.db")
    restore = page.take("etcdutl snapshot restore").partition(" --name")[0]  # as a single member
    shell.run(restore)
    page.omit("Moving from anchor to etcd")  # tests/etcd/snapshot runs the remaining steps
    with running_etcd(shell.directory / "var/lib/etcd") as etcd:
        plain = f"env -u ETCDCTL_USER -u ETCDCTL_CACERT etcdctl --endpoints {etcd.address}"
        old = {"etcdctl --endpoints old:2379": plain}
        assert shell.run(f"{plain} get app/flag") == "app/flag\nrecent"
        admin.delete("app/flag")
        shell.run(f"{plain} snapshot save etcd.db")
        page.run("import etcd.db")
        assert admin.get("app/flag") == b"recent"
        admin.delete("app/flag")
        with page.running("make-mirror", old) as output:
            eventually("it is copied", lambda: output() is not None and admin.get("app/flag"))


@pytest.fixture(scope="module")
def sops_directory():
    """Fetches sops before the test enters a network without a package source."""
    return conda.require_package("go-sops")


def test_secrets(page, shell, admin, sops_directory):
    shell.variables["PATH"] += f":{sops_directory}"
    shell.log_in_with("ann", "shop/", "billing/", "mail/")
    shell.run("password=db1")
    page.run("keygen my.key")
    page.run("keygen shop.key")
    page.run("POOL=20")
    page.run("pyz encrypt")
    apply = page.take("import shop.env")
    shell.run(apply)
    assert page.run("grep DB_PASSWORD") == "db1"
    check_readable_diff(page, shell)
    assert page.run("reencrypt --file").endswith("1 value is re-encrypted")
    assert "Changed 1 key " in shell.run(apply)
    assert page.run("exec shop/") == "db1"

    page.run("put mail/password")
    assert page.run("get mail/password") == "db1"
    shell.run(f"VISUAL='sed -i s/1/2/' {page.take('edit')}")
    assert page.run("reencrypt mail/").endswith("1 value is re-encrypted")
    assert shell.run("./anchor.pyz get mail/password --identity shop.key") == "db2"
    admin.put("mail/token", "plain")
    page.run("get mail/token")
    shell.log_in("admin")
    page.run("compact", {"--erase": "--erase --yes"})
    assert admin.get("mail/token").startswith(b"anchor-age-v1:")
    assert shell.run("./anchor.pyz get mail/token --identity shop.key") == "plain"
    check_move_from_sops(page, shell)


def check_readable_diff(page, shell):
    assert page.run("decrypt --file") == "POOL=20\nDB_PASSWORD=db1"
    shell.run("git init -q && git add shop.env")
    shell.run("git -c user.name=ann -c user.email=ann@example.com commit -qm Add")
    page.run(".gitattributes")
    assert page.run("textconv").endswith("+POOL=20\n+DB_PASSWORD=db1")


def check_move_from_sops(page, shell):
    shell.variables["SOPS_AGE_KEY_FILE"] = "my.key"
    awkward = "a $b #c"
    shell.write("old.env", f"# A comment\npool=20\nDB_PASSWORD='{awkward}'\nAPI_TOKEN=t\n")
    shell.run(f"sops encrypt --in-place --age {shell.read('recipients.txt').split()[0]} old.env")
    shell.run("./anchor.pyz import old.env --prefix billing/", code=1)
    assert "import <(sops decrypt old.env)" in shell.errors
    page.run("sops decrypt")
    page.run("export billing.env")
    assert shell.read("billing.env").count("anchor-age-v1:") == 3
    assert shell.run("grep DB_ billing.env | ./anchor.pyz decrypt --identity my.key") == awkward
    again = shell.run("./anchor.pyz import billing.env --prefix billing/ --prune --yes")
    assert again.endswith("Nothing to import.")
