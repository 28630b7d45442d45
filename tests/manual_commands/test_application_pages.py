"""The pages on delivery, rollouts, discovery, locks, jobs and Python."""

import json
import re

import pytest
import yaml

from tests.support.agent.discovery_page import file_text
from tests.support.agent.discovery_programs import SERVER
from tests.support.docs.pages import ROOT
from tests.support.programs.proxies import NGINX, haproxy_program, nginx_program
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

WEB_SERVER = f"python3 {SERVER} 10.0.0.7:8080"
NO_SYSTEMD = {"systemctl": "echo"}


def wait_for(text, output):
    eventually(f"the output has {text!r}", lambda: text in output())


def test_delivery(page, shell, admin):
    shell.log_in("deployer")
    shell.write("shop.toml", "workers = 1\n")
    shell.variables["EDITOR"] = "sed -i s/1/2/"
    page.run("put files/")
    with page.running("sync files/", NO_SYSTEMD):
        page.run("edit")
        wait_for("workers = 2", lambda: shell.read("shop.toml"))
        revision = page.run("log files/").splitlines()[-1].split()[0]
        shell.confirm(page.take("undo", {"42": revision}))
        wait_for("workers = 1", lambda: shell.read("shop.toml"))
    page.replay("Keeping a file current")
    page.replay("Choosing a format")

    shell.log_in("shop")
    page.replay("Setting environment variables")
    page.replay("Writing a template")
    page.omit("Releasing code and settings together")  # It needs releases in /opt.
    page.omit("Rotating a database password")  # test_password_rotation.py runs it
    shell.run("mkdir -p var/lib/shop etc/shop")
    shell.script("server", f'echo "pool $POOL"; exec python3 {SERVER} 127.0.0.1:8080')
    shell.script("restart-and-probe.sh", "! grep -q bad shop.yaml")
    with page.running("--cache") as output:
        wait_for("pool 20", output)
        eventually("it has a cache", lambda: shell.read("var/lib/shop/variables"))
    for _ in "command", "service":
        with page.running("/etc/shop/shop.yaml", NO_SYSTEMD) as output:
            wait_for("is at revision", output)
        assert yaml.safe_load(shell.read("etc/shop/shop.yaml"))["pool"] == "20"
        shell.run("rm etc/shop/shop.yaml")

    with page.running("restart-and-probe"), page.running("--min-uptime", {"30s": "1s"}) as server:
        shell.log_in("deployer")
        page.run("put shop/pool 50")
        assert page.run("--min-hosts").count("current") == 2
        assert yaml.safe_load(shell.read("shop.yaml"))["pool"] == "50"
        assert "pool 50" in server()
        admin.put("shop/pool", "bad")
        report = shell.run("./anchor.pyz rollout rollouts/shop --wait 2m 2>&1", code=1)
        assert "failed" in page.run("--retry", code=1)
        assert "rollouts/shop" in shell.run("./anchor.pyz rollout")
        shell.confirm(f"./anchor.pyz {re.search(r'(undo|revert) .*', report)[0]}")
        assert shell.run("./anchor.pyz rollout rollouts/shop --wait 2m").count("current") == 2
        assert admin.get("shop/pool") == b"50"


@pytest.fixture(scope="session")
def proxies():
    """The commands that start nginx and HAProxy."""
    haproxy, libraries = haproxy_program()
    return {
        "nginx": f'{nginx_program()} -p "$PWD" -c nginx.conf -e stderr',
        "haproxy": f"env LD_LIBRARY_PATH={libraries['LD_LIBRARY_PATH']} {haproxy}",
    }


def test_discovery(proxies, page, shell):
    def states():
        listed = json.loads(shell.run("./anchor.pyz services --all --json"))["instances"]
        return {each["address"]: each["state"] for each in listed}

    for user in "web", "reader", "coredns":
        shell.write(f"secure/{user}.token", page.run(f"token new {user}"))
    for name in "server", "opt/web/server":
        shell.script(name, f"exec {WEB_SERVER}")
    shell.log_in("web")
    page.omit("Registering a FastAPI service")  # see tests/packaging/test_fastapi_service.py
    assert "10.0.0.7:8080" in shell.run(page.program("client.register"))
    with page.running("/opt/web/server") as output:
        wait_for("registered 10.0.0.7:8080", output)
    with page.running("/health -- ./server") as output:
        wait_for("registered 10.0.0.7:8080", output)
        page.run("--maintenance")
        assert states() == {"10.0.0.7:8080": "maintenance"}
        page.run("--resume")
        eventually("it returns", lambda: states() == {"10.0.0.7:8080": "healthy"})
        shell.script("crash", "until ./anchor.pyz services web | grep 0.8:; do :; done; exit 1")
        shell.run("./anchor.pyz register web 10.0.0.8:8080 -- ./crash", code=1)
        assert states()["10.0.0.8:8080"] == "lost"
        page.run("--forget")
        shell.log_in("reader")
        assert states() == {"10.0.0.7:8080": "healthy", "10.0.0.25:25": "maintenance"}
        assert "10.0.0.7:8080" in page.run("pyz services")
        assert "new disk" in page.run("log services/")
        (group,) = json.loads(shell.run("curl localhost:8001/services"))
        assert group["targets"] == ["10.0.0.7:8080"]
        check_proxies(proxies, page, shell)

    shell.log_in_with("host", "shop/", "rollouts/", "services/", "instance-states/services/")
    shell.run("./anchor.pyz put shop/pool 50")
    with page.running("exec shop/") as output:
        wait_for("registered 10.0.0.7:8080", output)
    shell.log_in_with("cache", "services/cache/", "instance-states/services/cache/")
    with shell.running(f"python3 {SERVER} 10.0.0.9:6379"), page.running("register cache") as output:
        wait_for("registered 10.0.0.9:6379", output)
    for name in (
        "db",
        "api",
    ):  # tests/agent/discovery/test_recipes.py has servers that pass these checks
        shell.log_in_with(name, f"services/{name}/", f"instance-states/services/{name}/")
        with page.running(f"register {name}"):
            eventually("it is starting", lambda: [*states().values()] == ["starting"])
    shell.log_in_with("dns", "/skydns/internal/web/", "instance-states//skydns/internal/web/")
    with page.running("/skydns/", {"10s": "1s"}) as output:
        wait_for("registered 10.0.0.7:8080", output)
        assert "warning" not in output().lower()


def check_proxies(proxies, page, shell):
    for name, line in proxies.items():
        shell.script(name, f'exec {line} "$@"')
    for name in "upstream.j2", "haproxy.j2":
        shell.write(name, file_text(name))
    site = "include etc/nginx/conf.d/*.conf; server { location / { proxy_pass http://web; } }"
    shell.write("nginx.conf", NGINX.replace("master_process off;", "") % site)
    shell.run("mkdir -p etc/nginx/conf.d etc/haproxy")
    page.run("--once --allow-empty")
    with shell.running("nginx"):
        wait_for("server_pid", lambda: shell.run("curl http://127.0.0.1 || true"))
        shell.run("rm etc/nginx/conf.d/web.conf")
        with page.running("nginx -t"):
            wait_for("10.0.0.7:8080", lambda: shell.read("etc/nginx/conf.d/web.conf"))
    with page.running("haproxy.j2", NO_SYSTEMD):
        wait_for("web1 10.0.0.7:8080", lambda: shell.read("etc/haproxy/haproxy.cfg"))


LOSE_ONE_TERM = """
import contextlib, socket
from anchor.client import aio

terms = []

async def work():
    terms.append(1)
    if len(terms) == 1:
        client.delete_prefix("scheduler/")
        await asyncio.Event().wait()
    return "led " + "again"

async def main():
    with socket.socket() as closed, contextlib.suppress(TimeoutError):
        closed.bind(("127.0.0.1", 0))
        unreachable = aio.Client(f"127.0.0.1:{closed.getsockname()[1]}", timeout=0.1)
        await asyncio.wait_for(lead(unreachable, work), 1)
    print(await lead(aio.Client(), work))

asyncio.run(main())
"""


def test_locks(page, shell, admin):
    shell.log_in("jobs")
    shell.script("backup.sh", 'echo "${1:-$ANCHOR_LOCK_TOKEN}"')
    with_curl = (ROOT / "examples/lock.sh").read_text().replace("url=http:", "url=https:")
    assert admin.keys().revision < int(page.run("lock nightly")) < int(shell.run(with_curl))
    shell.run(page.program('with client.lock("nightly")'))
    shell.script("scheduler", "echo leading; exec sleep 600")
    with page.running("elect scheduler") as output:
        wait_for("leading", output)
        assert "scheduler" in shell.run("./anchor.pyz locks")
    start = admin.keys().revision
    with shell.running(page.program("observe()")) as output:
        eventually(
            "its own term has ended", lambda: len([*admin.log("scheduler/", since=start)]) > 1
        )
        with admin.election("scheduler").campaign("host2") as leading:
            wait_for(f"b'host2' {leading.token}", output)
    before = "lock = client.lock('nightly')\nlock.acquire()"
    shell.run(page.program("lock.condition", before, "lock.release()"))
    assert admin.get("report") == b"done"
    assert "led again" in shell.run(page.program("async def lead", "", LOSE_ONE_TERM))

    for name in "cleanup.sh", "report.sh":
        shell.script(name, 'echo "ran since [$ANCHOR_TICK_PREVIOUS]"')
    with shell.running(page.program("client.ticks")) as output:  # it makes up a missed run at once
        wait_for("cleaning up for 20", output)
    with page.running("cron jobs/cleanup", {"*/5 * * * *": "@every 1s"}) as output:
        wait_for("ran since [20", output)
        assert "jobs/cleanup" in shell.run("./anchor.pyz jobs")
    with page.running("cron jobs/report") as output:
        wait_for("T02:30:00+0", output)


REPORTING = """
import signal
from anchor.client import Client

with Client("localhost:8001").config(["old/", "app/"], parse=dict, report="rollouts/shop"):
    signal.pause()
"""


def test_python(page, shell, admin):
    page.omit(  # tests/packaging/test_fastapi_service.py runs these
        "Running the example service", "Typed settings", "A leader, a scheduled job and discovery"
    )
    shell.log_in_with("app", "greet", "old/", "maintenance", "owner")
    admin.put("old/1", "")
    shell.write("app.token", shell.read("secure/app.token"))
    shell.run(page.program("put_if"))
    assert [each.type for each in admin.log("greeting", since="1h")] == ["put", "put", "delete"]
    assert admin.get("old/1") is None
    revision = admin.put("app/y", "1").revision
    listed = shell.run(page.program("client.log"))
    assert "b'app/x' b'from-etcd'" in listed
    assert f"{revision} admin put b'app/y'" in listed
    assert admin.get("owner") == b"ann"
    with shell.running(page.program("client.watch")) as output:
        eventually("it sees a change", lambda: admin.put("app/w", "1") and "app/w" in output())
    output = shell.run(page.program("client.config"))
    # The callback's thread may print in the middle of the main thread's line.
    assert output.replace("['flag']", "").split() == ["b'on'", "1"]
    admin.put("app/workers", "4")
    shell.log_in_with("app", "rollouts/shop/")
    shell.write("reporting.py", REPORTING)
    with shell.running("python3 reporting.py"):
        assert "current" in page.run("rollout rollouts/shop", {"--min-hosts 2": "--min-hosts 1"})
    admin.put("app/workers", "0")
    assert re.search("b'4' .*must be positive", shell.run(page.program("validate=check")))
    admin.delete("app/workers")

    shell.log_in_with("web", "services/web/", "instance-states/services/web/")
    register = page.take("uwsgi").partition("uwsgi")[0]  # test_prefork.py runs uWSGI itself
    with shell.running(register + WEB_SERVER) as output:
        wait_for("registered 10.0.0.7:8080", output)
    # These start clusters of their own.
    page.omit("Testing with pytest", "Sharing a client between tests")
