"""The pages on security, backups, members, monitoring and the witness."""

import json
import re
import shutil

import pytest

from tests.manual_commands.cluster import PASSWORD
from tests.support.cluster.secure import request_as
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

MACHINE_CHECKS = {"disk_latency", "disk_space", "round_trips"}  # a busy machine makes them warn


def members(shell):
    return sorted(re.findall(r"^node\d", shell.run("./anchor.pyz members"), re.MULTILINE))


def findings(report):
    return set(re.findall(r"^(?:WARN|FAIL) +(\w+)", report, re.MULTILINE)) - MACHINE_CHECKS


def test_security(page, shell, past):
    node = past.nodes[0]
    page.run("ready")
    old_token = page.run("TOKEN=")
    assert [page.run("app/billing/rate") for _ in range(2)] == ["OK", "19"]
    shell.variables["ANCHOR_ENDPOINTS"] = ",".join(each.url for each in past.nodes)
    assert "node1" in page.run("--token-file", {"admin.token": "secure/admin.token"})

    (old_id,) = re.findall(r"^(\S+) +billing", shell.run("./anchor.pyz token list"), re.MULTILINE)
    page.run("billing.new")
    page.run("token revoke", {"OLD_ID": old_id})
    token = shell.read("billing.token").strip()
    assert [request_as(node, each, "GET", "/kv/app/x") for each in (old_token, token)] == [401, 200]
    page.run("--write app/invoices/")
    page.run("user revoke")
    assert re.findall(r"app/[\w/]*", page.run("user show")) == ["app/", "app/invoices/"]
    page.run("--label migration")
    assert "migration" in page.run("members && ./anchor.pyz user list")
    page.run("user remove billing")
    assert request_as(node, token, "GET", "/kv/app/x") == 401
    page.run("> billing.token")
    assert "app/x" in page.run("ls app/")

    settings = re.search(r"```toml\n(.*?)```", page.text, re.DOTALL)[1]
    shell.write("staging.toml", re.sub(r"host(\d):8001", r"localhost:800\1", settings))
    shell.write("staging/ca.crt", shell.read("ca.crt"))
    shell.write("staging/alice.token", shell.read("billing.token"))
    shell.run("./anchor.pyz put app/billing/by file --config staging.toml")
    assert "billing" in shell.run("./anchor.pyz log app/billing/by").split()

    login = json.loads(page.run("auth/authenticate", {"pw": PASSWORD}))["token"]
    token = page.run("plain_login_", {"plain_login_…": f"{login} env -u ANCHOR_TOKEN_FILE"})
    assert request_as(node, token, "GET", "/kv/app/x") == 200

    past.nodes.pop().kill()
    shell.run("./anchor.pyz member remove node3")
    shell.run("./anchor.pyz secure add secure --node node4=10.0.0.4")
    start = "./anchor.pyz --id node4 --host 10.0.0.4 --peers 127.0.0.1:7001 --secure secure/node4"
    with shell.running(f"{start} --backup-to {past.archive} --backup-continuous"):
        shell.run("./anchor.pyz ready --wait 2m --endpoints 10.0.0.4:8001")
        assert members(shell) == ["node1", "node2", "node4"]
        etcdctl = f"etcdctl --endpoints 10.0.0.4:8001 --user app:{PASSWORD}"
        assert shell.run(f"{etcdctl} get app/x") == "app/x\nfrom-etcd"
        assert request_as(node, login, "GET", "/kv/app/x") == 200
        # ANCHOR_ENDPOINTS still names the removed node.
        assert findings(shell.run("./anchor.pyz doctor")) == {"connection"}

    shell.run(f"{page.take('ETCDCTL_USER')} --interactive=false <<< changed")
    as_root = "etcdctl --endpoints 127.0.0.1:8001 --user root:changed"
    assert shell.run(f"{as_root} get app/x") == "app/x\nfrom-etcd"
    assert request_as(node, login, "GET", "/kv/app/x") == 401

    page.omit(  # tests/cluster/security runs them
        "Recovering a lost root password", "Client certificates", "Rotating the CA"
    )
    page.omit("Renewing certificates")  # tests/packaging/test_production.py runs it
    page.omit(  # what is left of these sections sets up a new cluster
        "Trying it on one machine",
        "Passwords without TLS",
        "Creating certificates with openssl",
    )


def test_backups(page, shell, past, admin):
    page.omit("Restoring a backup", "Encrypting backups")  # see tests/packaging/test_production.py
    page.run("snapshot save")
    assert re.search(rf"KEYS +{len(admin.keys().entries)}\n", page.run("info all.backup"))
    assert "All of it was verified." in page.run("info /mnt/nas/backups")

    shell.log_in("app")
    (change,) = page.run("log app/").splitlines()
    revision = {"4710": change.split()[0]}
    page.run("export --prefix", revision)
    assert '"archived"' in shell.read("old.jsonl")
    shell.confirm(page.take("revert", revision))
    assert admin.get("app/flag") == b"archived"
    past.wait_until_archived()

    def check(before):
        past.wait_until_healthy()
        with past.client("app") as client:
            assert client.get("app/flag") == b"recent"
            written = client.put("app/new", f"later than {before}").revision
        assert written > before
        past.wait_until_archived()
        shell.run("./anchor.pyz diff --from 10m", code=1)  # the history has just begun
        start = re.search(r"has the revisions from (\d+)", shell.errors)[1]
        assert "+later" in shell.run(f"./anchor.pyz diff --from {start}")
        assert "app/new" in shell.run("./anchor.pyz log --since 1h")
        assert findings(shell.run("./anchor.pyz doctor")) == set()
        return written

    shell.log_in("admin")
    newest = admin.keys().revision
    restore = page.take("restore all.backup", {"host1": "127.0.0.1"})
    for source in f"{past.archive} --to 1h", "all.backup":
        for node in past.nodes:
            node.lose_disk()
        shell.run(restore.replace("all.backup", source))
        past.start()
        newest = check(newest)

    past.wait_until_caught_up()
    past.kill_all()
    without_systemd = {"sudo /usr/local/bin/": "./", "/var/lib/anchor/data": "data/node1"}
    assert "127.0.0.1:7001" in page.run("--show", without_systemd)
    page.run("--members", without_systemd | {"recover": "recover --yes"})
    for node in past.nodes[1:]:
        shutil.rmtree(node.directory)
    past.start()
    check(newest)
    assert members(shell) == ["node1", "node2", "node3"]


def test_membership(page, shell, past):
    page.run("secure add")
    shell.run("cp -r secure/node4 . && ./anchor.pyz secure add secure --node node5=localhost")
    start = page.take("--id node4", {"--host 0.0.0.0 --advertise host4": "--host 10.0.0.4"})
    with shell.running(f"{start} --dir joined"):
        shell.run("./anchor.pyz ready --wait 2m --endpoints 10.0.0.4:8001")
        assert members(shell) == ["node1", "node2", "node3", "node4"]
        assert page.run("member remove") == "OK"
    assert members(shell) == ["node1", "node2", "node3"]

    unused, learner = past.new_node("node4", 7004), past.new_node("node5", 7005, "--learner")
    unused._peers = []
    past.nodes.append(unused)
    unused.start()
    shell.run(f"./anchor.pyz ready --wait 2m --endpoints {unused.url}")
    assert page.run("member add") == "OK"
    past.wait_until_healthy()

    past.nodes.append(learner)
    learner.start()
    eventually("it has joined", lambda: (learner.status() or {}).get("role") == "learner")
    wanted = [{"id": each.node_id, "addr": each.address} for each in past.nodes[2:]]
    assert past.nodes[0].request("POST", "/members", json.dumps({"members": wanted}))[0] == 200
    shell.variables["ANCHOR_ENDPOINTS"] = learner.url
    assert members(shell) == ["node3", "node4", "node5"]
    shell.run("./anchor.pyz put app/flag moved")
    past.wait_until_archived()
    assert '"moved"' in shell.run(f"./anchor.pyz export --prefix app/ --archive {past.archive}")


def test_monitoring(page, shell, past):
    shell.log_in("prometheus")
    report = page.run("doctor")
    assert findings(report) == set()
    assert "node0" not in report + shell.run("curl -f localhost:8002/metrics")
    assert json.loads(shell.run("curl localhost:8001/cluster"))["health"] == "healthy"
    shell.log_in("admin")
    assert findings(shell.run("./anchor.pyz doctor --bundle support.tar.gz")) == set()
    bundle = shell.run("tar -xzOf support.tar.gz")
    assert "node1" in bundle
    assert "from-etcd" not in bundle
    assert past.nodes[0].token not in bundle
    page.omit("Collecting metrics")  # tests/packaging/test_monitoring.py runs them


def test_witness(page, shell, past, admin):
    shell.run("./anchor.pyz member remove node3")
    past.nodes.pop().stop()
    shell.run('mkdir witness && ./anchor.pyz witness set "$PWD/witness"')
    status = page.take("witness status")
    eventually("both nodes use it", lambda: shell.run(f"{status} || true").count(" ok ") == 2)
    past.nodes[0].kill()
    shell.variables["ANCHOR_ENDPOINTS"] = "localhost:8001,localhost:8002"
    shell.run("./anchor.pyz put greeting hello")
    assert admin.get("greeting") == b"hello"
    assert "writes are only on node2" in shell.run("./anchor.pyz witness status", code=1)
