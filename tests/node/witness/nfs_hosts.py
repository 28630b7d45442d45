"""Runs inside the guest of ``test_nfs.py``: two hosts share an NFS export, and one loses power.

The argument is the role of that host, and the result is printed as JSON. Each host has its own
network, mounts and name, which makes it a separate client of the server.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from urllib.request import Request, urlopen

from tests.support.waiting import eventually

SERVER = "10.0.0.254"
START_SERVER = f"""
ip link add switch address 02:00:00:00:00:01 up type bridge
ip address add {SERVER}/24 dev switch
echo '/srv 10.0.0.0/24(rw,sync,no_root_squash,no_subtree_check)' >/etc/exports
systemctl start nfs-server
exportfs -r
echo Y >/proc/fs/lockd/nlm_end_grace  # the server grants no delegations before that
"""


def shell(script):
    subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.DEVNULL)


class Host:
    """A host that has the export at ``/mnt``."""

    def __init__(self, export):
        number = len([*Path("/run").glob("netns/*")]) + 1
        self.name, self.address = f"host{number}", f"10.0.0.{number}"
        namespaces = f"--uts=/run/{self.name}/uts --mount=/run/{self.name}/mount"
        self.enter = f"nsenter --net=/run/netns/{self.name} {namespaces}"
        shell(f"""
            ip netns add {self.name}
            ip link add {self.name} up master switch type veth peer eth0 netns {self.name}
            ip -netns {self.name} address add {self.address}/24 dev eth0
            ip -netns {self.name} link set eth0 up
            ip -netns {self.name} link set lo up
            mount --mkdir --make-private -t tmpfs tmpfs /run/{self.name}
            touch /run/{self.name}/uts /run/{self.name}/mount
            unshare {namespaces} hostname {self.name}
            {self.enter} mount -t nfs {SERVER}:{export} /mnt
        """)

    def start(self, hosts):
        shell(f"""
            systemd-run --quiet --unit={self.name} --setenv=SHIV_ROOT=/opt/unpacked {self.enter} \
                python3 /opt/anchor.pyz --id={self.name} --dir=/var/lib/{self.name} \
                --host={self.address} --port=7001 --http-port=8001 --bootstrap-expect=2 \
                --peers={",".join(f"{host.address}:7001" for host in hosts)} \
                --insecure --witness=/mnt/witness --backup-to=/mnt/backups --backup-continuous
        """)

    def lose_power(self):
        """Unplug it first, because its kernel would return the delegations of a killed node."""
        shell(f"ip link set {self.name} nomaster; systemctl kill -s KILL {self.name} 2>&1 || true")

    def request(self, method, path, body=None):
        """Return the body of a successful response, or None."""
        request = Request(f"http://{self.address}:8001{path}", body, method=method)
        with suppress(OSError), urlopen(request, timeout=1) as response:  # noqa: S310 - HTTP
            return response.read()
        return None

    def status(self):
        body = eventually("it responds", lambda: self.request("GET", "/status"), poll_seconds=1)
        return json.loads(body)

    def write(self):
        eventually("it takes a write", lambda: self.request("PUT", "/kv/key", b"value") is not None)

    def is_ready(self):
        status = self.status()
        witness, archive = status["witness"] or {}, status["archive"]
        is_redundant = witness.get("state") == "ok" and not witness["degraded"]
        return is_redundant and archive["index"] and not archive["waiting_for"]

    def delegations(self):
        """Return the names of the files on which the server has given this host a delegation."""
        clients = Path("/proc/fs/nfsd/clients").iterdir()
        (own,) = (each for each in clients if f'"{self.address}:' in (each / "info").read_text())
        return re.findall(r'type: deleg.*filename: "(?:.*/)?(.*)"', (own / "states").read_text())

    def hold_record(self):
        """Read the record as release 0.6.0 does; return whether that left a delegation."""
        shell(f"{self.enter} sh -c 'cat /mnt/witness/anchor-record/*/record.json'")
        return "record.json" in self.delegations()


def seconds_of(action):
    started_at = time.monotonic()
    action()
    return round(time.monotonic() - started_at, 1)


def archive_lag_seconds(host, marker):
    """Write until the host has replaced the archive's marker; return the longest lag."""
    before, lags = marker.stat().st_mtime_ns, []

    def is_replaced():
        host.write()
        lags.append(host.status()["archive"]["lag_seconds"])
        return marker.stat().st_mtime_ns != before and lags[-1] < max(lags)

    eventually("the archive advances", is_replaced, poll_seconds=0.5)
    return max(lags)


def lose(role):
    export = Path(tempfile.mkdtemp(dir="/srv"))
    (export / "backups").mkdir()
    hosts = [Host(export) for _ in range(2)]
    with ExitStack() as stack:
        for host in hosts:
            host.start(hosts)
            stack.callback(host.lose_power)
        eventually("the cluster is ready", lambda: all(map(Host.is_ready, hosts)), poll_seconds=1)
        is_first_leader = hosts[0].status()["leader_id"] == hosts[0].name
        lost, survivor = hosts if is_first_leader == (role == "leader") else hosts[::-1]
        result = {"delegations": lost.delegations() + survivor.delegations()}
        eventually("the host has a delegation", lost.hold_record)
        result["failover_seconds"] = seconds_of(lambda: (lost.lose_power(), survivor.write()))
        (marker,) = export.glob("backups/timelines/*.json")
        result["archive_lag_seconds"] = archive_lag_seconds(survivor, marker)
        result["witness"] = survivor.status()["witness"]["state"]
        result["shutdown_seconds"] = seconds_of(lambda: shell(f"systemctl stop {survivor.name}"))
        result["versions"] = len([*export.glob("witness/anchor-record/*")])
        return result


if __name__ == "__main__":
    print(json.dumps(lose(sys.argv[1])))
