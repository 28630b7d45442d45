"""Every kind of client learns why a change of access has ended its watch."""

import json
import subprocess
from base64 import b64encode

import pytest

from anchor import client as python_client
from anchor.cli.terminal.output import describe_error
from tests.support.cluster.passwords import ETCDCTL_TIMEOUTS
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.logins import END, PASSWORD, Call, Client, create_watch, enable_auth
from tests.support.etcd.servers import program

pytestmark = pytest.mark.system

KEY = "app/k"


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("node"), 1) as cluster:
        (node,) = cluster.nodes
        with Client(f"{node.host}:{node.http_port}") as client:
            enable_auth(client)
            yield client


def add_user(root, name):
    root.do("user_add", name=name, password=PASSWORD)
    root.do("user_grant_role", user=name, role="app")


def open_watches(root, name, token=""):
    """Watch with etcd's Go client, gRPC, JSON and HTTP, logged in with a token or the password."""
    client = root.enter_context(Client(root.address))
    client.token = token
    assert token or not client.log_in(name)
    flags = f"--endpoints={root.address}", f"--user={name}:{token or PASSWORD}", *ETCDCTL_TIMEOUTS
    command = program("etcdctl"), *flags, "watch", "--rev=1", KEY
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    client.enter_context(process)
    client.callback(process.kill)
    watches = [
        client.start("watch", create_watch(KEY.encode())),
        client.http("POST", "/v3/watch", create_watch(KEY.encode())),
        client.http("GET", f"/watch?key={KEY}"),
    ]
    for watch in watches:
        watch.read()
    watches.append(Call(process.stdout))
    assert_receive(root, watches, f"for-{name}")
    return watches


def assert_receive(root, watches, value):
    root.do("put", key=KEY.encode(), value=value.encode())
    for watch in watches:
        assert END not in watch.read_until(value, b64encode(value.encode()).decode())


def assert_end_with(watches, reason):
    for watch in watches:
        assert reason in watch.read_until(END)


def test_only_a_different_password_ends_watches_and_a_token_outlasts_it(root):
    add_user(root, "ann")
    response = root.http("POST", "/users/ann/tokens")
    response.read()
    token = json.loads(response.read())
    by_password = open_watches(root, "ann")
    by_token = open_watches(root, "ann", token["token"])
    root.do("user_change_password", name="ann", password=PASSWORD)
    assert_receive(root, by_password + by_token, "same-password")
    root.do("user_change_password", name="ann", password=PASSWORD[::-1])
    assert_end_with(by_password, "the password of the user ann was changed")
    assert_receive(root, by_token, "other-password")
    root.http("DELETE", f"/tokens/{token['id']}").read()
    assert_end_with(by_token, f"the token {token['id']} was revoked")


def test_watches_report_that_their_user_was_removed(root):
    add_user(root, "bob")
    watches = open_watches(root, "bob")
    root.do("user_delete", name="bob")
    assert_end_with(watches, "the user bob was removed")


def test_watches_report_that_their_permission_was_revoked(root):
    add_user(root, "eve")
    watches = open_watches(root, "eve")
    root.do("user_revoke_role", name="eve", role="app")
    assert_end_with(watches, "permission")


def test_the_python_client_and_the_command_line_report_the_reason(root):
    add_user(root, "joe")
    with Client(root.address) as login:
        assert not login.log_in("joe")
    client = python_client.Client(f"http://{root.address}", token=login.token)
    with client, client.watch(KEY) as watch:
        root.do("user_change_password", name="joe", password=PASSWORD[::-1])
        with pytest.raises(python_client.Refused) as raised:
            next(watch)
    assert "the password of the user joe was changed" in describe_error(raised.value)
