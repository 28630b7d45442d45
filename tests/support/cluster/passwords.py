"""etcd's recipe for users and passwords, and the helpers that apply it."""

import json
import subprocess

from tests.support.etcd.servers import LOGIN_TIMEOUT, program
from tests.support.waiting import READY_SECONDS

ETCDCTL_TIMEOUTS = LOGIN_TIMEOUT, "--command-timeout=30s"
RECIPE = (
    "user add root:pw",
    "user grant-role root root",
    "role add app",
    "role grant-permission app --prefix readwrite app/",
    "user add app:pw",
    "user grant-role app app",
)


def etcdctl(node, line, typed=None):
    command = [program("etcdctl"), f"--endpoints={node.url}", *ETCDCTL_TIMEOUTS, *line.split()]
    done = subprocess.run(
        command, input=typed, capture_output=True, text=True, timeout=READY_SECONDS, check=False
    )
    return done.stdout if done.returncode == 0 else f"failed: {done.stderr}"


def provision(node, *lines):
    for line in lines:
        assert not etcdctl(node, line).startswith("failed"), line


def log_in(node, name):
    body = json.dumps({"name": name, "password": "pw"}).encode()
    return json.loads(node.request("POST", "/v3/auth/authenticate", body)[2])["token"]
