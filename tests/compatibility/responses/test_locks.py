"""The Lock and Election services respond as etcd's do, and share their queues with etcdctl."""

from contextlib import closing

import pytest

from anchor.etcd.errors import EtcdError
from tests.support.etcd.client_programs import read_line, running_etcdctl
from tests.support.etcd.lock_clients import GrpcClient, JsonClient, await_queue, enqueue
from tests.support.etcd.servers import running_anchor, running_etcd

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    directory = tmp_path_factory.mktemp("locks")
    with (
        running_etcd(directory / "etcd") as etcd,
        running_anchor(directory / "anchor") as (anchor,),
    ):
        yield etcd.address, anchor.address


def transcript(client):
    """Run all methods, and return their outcomes without the IDs of the server."""
    outcomes = []

    def record(pending):
        try:
            response = pending.result()
        except EtcdError as error:
            outcomes.append((error.code, error.text))
            return None
        for field in ("cluster_id", "member_id", "raft_term"):
            response.header.ClearField(field)
        outcomes.append(response)
        return response

    def call(method, /, **fields):
        return record(client.start(method, **fields))

    for lease in (0xA1, 0xB2):
        call("lease_grant", ID=lease, TTL=600)
    call("lock", name=b"l", lease=7)
    call("unlock")
    call("unlock", key=b"missing")
    call("unlock", key=call("lock", lease=0xA1).key)
    held = call("lock", name=b"l", lease=0xA1)
    waiting = enqueue(client, b"l", lease=0xB2)
    call("unlock", key=held.key)
    record(waiting)
    cancelled = enqueue(client, b"l", lease=0xA1)
    cancelled.cancel()
    await_queue(client, b"l", 1)

    call("leader", name=b"e")
    call("campaign", name=b"e", lease=7)
    call("proclaim", value=b"nobody")
    call("resign")
    ann = call("campaign", name=b"e", lease=0xA1, value=b"ann").leader
    observer = client.start("observe", name=b"e")
    record(observer)
    waiting = enqueue(client, b"e", "campaign", lease=0xB2, value=b"bob")
    call("proclaim", leader=ann, value=b"anna")
    record(observer)
    call("leader", name=b"e")
    call("proclaim", leader={"key": ann.key, "rev": ann.rev + 1, "lease": 0xA1}, value=b"x")
    call("resign", leader={"key": ann.key, "rev": ann.rev + 1, "lease": 0xA1})
    call("resign", leader=ann)
    outcomes.append(waiting.result().leader)  # etcd's header has the revision of its first write
    record(observer)
    call("proclaim", leader=ann, value=b"again")
    call("resign", leader=ann)
    observer.cancel()

    expired = enqueue(client, b"l", lease=0xA1)
    call("lease_revoke", ID=0xA1)
    call("lease_revoke", ID=0xB2)
    record(expired)
    return outcomes


@pytest.mark.parametrize("kind", [GrpcClient, JsonClient])
def test_responses_match_etcd(addresses, kind):
    with closing(kind(addresses[0])) as etcd, closing(kind(addresses[1])) as anchor:
        for expected, actual in zip(transcript(etcd), transcript(anchor), strict=True):
            assert actual == expected


@pytest.mark.parametrize(
    ("method", "command"), [("lock", ["lock", "shared"]), ("campaign", ["elect", "shared", "go"])]
)
def test_service_and_go_concurrency_package_exclude_each_other(tmp_path, method, command):
    with (
        running_anchor(tmp_path / "anchor") as (stubs,),
        closing(GrpcClient(stubs.address)) as client,
    ):
        client.call(method, name=b"shared")
        with running_etcdctl(stubs.address, *command) as etcdctl:
            await_queue(client, b"shared", 2)
            waiting = enqueue(client, b"shared", method)
            first, second, _ = client.keys(b"shared")
            client.call("unlock", key=first)
            assert read_line(etcdctl).strip() == second.decode()
            inside = client.call("put", key=b"marker").header.revision
            etcdctl.terminate()
            assert waiting.result().header.revision > inside
