"""etcdctl behaves and prints the same with anchor as with etcd."""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from anchor.client import Client, Locked, Refused
from tests.support.cluster.processes import running_cluster
from tests.support.etcd.client_programs import read_line, running_etcdctl
from tests.support.etcd.servers import program, running_anchor, running_etcd
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

# Command lines; txn reads the text after "<". LEASE is the last granted lease.
COMMANDS = r"""
put greeting hello
put greeting hello2 --prev-kv
get greeting
get greeting --print-value-only
get greeting --hex
get greeting -w json
get greeting -w fields
get nobody
get --rev 2 greeting
get --rev 200 greeting
put app/1 x
put app/2 y
put app/3 w
get --prefix app/
get --prefix app/ --keys-only
get --prefix app/ --limit 2 -w fields
get --prefix app/ --sort-by VALUE --order DESCEND
get --prefix app/ --sort-by MODIFY --order ASCEND --limit 1
get --prefix "" --count-only -w fields
get --from-key app/2
get app/1 app/3
del app/1 --prev-kv
del --prefix app/ --prev-kv -w json
del nobody
put greeting --ignore-value
put nobody --ignore-value
put "" nothing
txn -i < value("greeting") = "hello2"\n\nput t 1\nget t\nget --prefix ""\n\nput t 2\n\n
txn -i < version("t") = "7"\n\nput t 1\n\nget t\ndel t --prev-kv\n\n
txn -i < \n\nput t 1\nput t 2\n\n\n
compaction 3
compaction 3
compaction 3000
get --rev 2 greeting
lease grant 600
put leased 1 --lease LEASE
get leased -w fields
lease timetolive LEASE --keys
lease list
lease keep-alive --once LEASE
put leased 2 --ignore-lease
lease revoke LEASE
lease revoke LEASE
lease timetolive LEASE
get leased
put leased 1 --lease 1234
lock name -- echo held
endpoint health
alarm list
"""

_MASKS = [
    (r'("(?:cluster_id|member_id|raft_term|lease)":)[1-9]\d*', r"\1N"),
    (r'("(?:ClusterID|MemberID|RaftTerm|Lease)" : )[1-9]\d*', r"\1N"),
    (r"\b[0-9a-f]{16}\b", "ID"),
    (r"127\.0\.0\.1:\d+", "ADDRESS"),
    (r"took = .*", "took a while"),
    (r"remaining\(\d+s\)", "remaining"),
    (r'^\{"level":"warn".*\n', ""),  # the client's retry warnings
]


class Etcdctl:
    """Runs etcdctl commands against one endpoint."""

    def __init__(self, etcdctl: str, address: str) -> None:
        self._command = [etcdctl, "--endpoints", address]
        self._lease = ""

    def run(self, line: str) -> tuple[int, str]:
        """Return the exit code and the output, with variable parts masked."""
        command, _, text = line.replace("LEASE", self._lease).partition(" < ")
        done = subprocess.run(
            [*self._command, *shlex.split(command)],
            input=text.replace("\\n", "\n"),
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        if command.startswith("lease grant"):
            self._lease = done.stdout.split()[1]
        printed = done.stdout + done.stderr
        for pattern, replacement in _MASKS:
            printed = re.sub(pattern, replacement, printed, flags=re.MULTILINE)
        return done.returncode, printed


@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_etcdctl_prints_the_same(tmp_path: Path, suite: str) -> None:
    """Versions 3.4 and 3.5, including errors and exit codes."""
    etcdctl = program("etcdctl", suite)
    with running_etcd(tmp_path / "etcd") as etcd, running_anchor(tmp_path / "anchor") as (anchor,):
        theirs, ours = Etcdctl(etcdctl, etcd.address), Etcdctl(etcdctl, anchor.address)
        for line in COMMANDS.strip().splitlines():
            assert (line, *ours.run(line)) == (line, *theirs.run(line))


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[str, str]]:
    """Yield the addresses of an etcd and of an anchor node."""
    directory = tmp_path_factory.mktemp("both")
    with (
        running_etcd(directory / "etcd") as etcd,
        running_anchor(directory / "anchor") as (anchor,),
    ):
        yield etcd.address, anchor.address


@pytest.mark.parametrize("source", ["etcd", "anchor"])
def test_make_mirror_copies_in_both_directions(both: tuple[str, str], source: str) -> None:
    addresses = both if source == "etcd" else both[::-1]
    origin, mirror = (Etcdctl(program("etcdctl"), address) for address in addresses)

    def expect_mirrored(*wanted: str) -> None:
        listed = 0, "".join(f"{line}\n" for line in wanted)
        eventually("it is copied", lambda: mirror.run(f"get --prefix {source}/") == listed, 20)

    origin.run(f"put {source}/a 1")
    with running_etcdctl(addresses[0], "make-mirror", "--prefix", f"{source}/", addresses[1]):
        expect_mirrored(f"{source}/a", "1")
        origin.run(f"put {source}/b 2")
        origin.run(f"put {source}/a 3")
        expect_mirrored(f"{source}/a", "3", f"{source}/b", "2")
        origin.run(f"del {source}/a")
        expect_mirrored(f"{source}/b", "2")


def test_lock_passes_between_a_killed_etcdctl_and_the_python_client(both: tuple[str, str]) -> None:
    lock = ("lock", "--ttl", "3", "nightly")
    with Client(both[1]) as client:
        with running_etcdctl(both[1], *lock, "--", "sh", "-c", "echo $$; exec sleep 60") as first:
            command = int(read_line(first))
            with pytest.raises(
                Locked, match=r"^the lock is held by the owner of the key 'nightly/\w+'$"
            ):
                client.lock("nightly", wait=0).acquire()
            first.kill()
            os.kill(command, signal.SIGKILL)
        with client.lock("nightly") as held, running_etcdctl(both[1], "lock", "nightly") as second:
            eventually("it waits", lambda: len(client.keys("nightly/").entries) == 2)
            assert not held.lost
            held.release()
            assert read_line(second).startswith("nightly/")
            second.terminate()
            assert second.wait(60) == 0
        assert not client.keys("nightly/").entries


def test_election_is_shared_between_etcdctl_and_the_python_client(both: tuple[str, str]) -> None:
    with Client(both[1]) as client, running_etcdctl(both[1], "elect", "-l", "office") as observing:
        election = client.election("office")
        with election.campaign("ann"):
            assert [read_line(observing), read_line(observing)][1] == "ann"
            with running_etcdctl(both[1], "elect", "office", "bob") as bob:
                eventually("bob campaigns", lambda: len(client.keys("office/").entries) == 2)
                election.resign()
                assert [read_line(bob), read_line(bob)] == [
                    read_line(observing),
                    read_line(observing),
                ]
                leader = election.leader()
                assert leader is not None
                assert leader.value == b"bob"
                bob.terminate()
                assert bob.wait(60) == 0
        assert election.leader() is None


def test_python_client_recognizes_an_etcd(both: tuple[str, str]) -> None:
    with Client(both[0]) as client:
        for call in (lambda: client.get("a"), lambda: client.put("a", b"1"), client.status):
            with pytest.raises(Refused, match=r"^http_404: this is an etcd server, not an"):
                call()


def test_etcdctl_on_the_peer_port_gets_a_hint(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1) as cluster:
        (node,) = cluster.nodes
        code, output = Etcdctl(program("etcdctl"), f"127.0.0.1:{node.port}").run("get a")
        assert code != 0
        assert "clients are served at the --http-port" in output
