"""An installed node, its NAS and the manual's client units, through a reboot of their host."""

import os
import re
import shutil
import subprocess

import pytest

from anchor.cli.usage import manual
from tests.support.agent.discovery_page import service_unit
from tests.support.programs import guest

# it may get a third of a core
pytestmark = [pytest.mark.extended, pytest.mark.long, pytest.mark.timeout(4800)]

CLIENTS = "web", "shop-config"
INSTALL = (
    "/opt/anchor.pyz install --id node1 --insecure --host 0.0.0.0 --advertise host1 "
    "--backup-to /mnt/nas/backups --backup-continuous"
)
# The export squashes root by default. With nofail, remote-fs.target does not wait for the mount.
SET_UP_HOST = """
cp /opt/*.service /etc/systemd/system
mkdir /etc/shop /mnt/nas
mkdir -m 1777 /srv/nas
echo '10.0.0.7 host1 host2 host3 nas' >>/etc/hosts
echo '/srv/nas 10.0.0.7(rw,sync,no_subtree_check)' >/etc/exports
echo 'nas:/srv/nas /mnt/nas nfs nofail' >>/etc/fstab
echo '/opt/cache /var/cache none bind' >>/etc/fstab
mount /var/cache
useradd --system --user-group --home-dir /nonexistent anchor
chown -R anchor: /var/cache/anchor
ln -s /var/cache/root /root/.cache
systemctl enable --now address nfs-server
exportfs -r
"""
UNITS = {
    # Like a network manager, this removes the host's address at shutdown.
    "address": """
        [Unit]
        Wants=network.target
        Before=network.target
        [Service]
        Type=oneshot
        RemainAfterExit=yes
        ExecStart=ip address add 10.0.0.7/32 dev lo
        ExecStop=ip address delete 10.0.0.7/32 dev lo
        [Install]
        WantedBy=multi-user.target
    """,
    # After the boot, the node would add to the archive what it had missed at shutdown.
    "copy-archive": """
        [Unit]
        Before=nfs-server.service
        [Service]
        Type=oneshot
        ExecStart=cp -a /srv/nas/backups /srv/nas/at-shutdown
        [Install]
        WantedBy=multi-user.target
    """,
    "shop": """
        [Service]
        ExecStart=sleep infinity
    """,
}
# The server's last write needs the network and the node, and shows whether it was still registered.
SERVER = """\
#!/bin/sh
stop() {
    keys=$(anchor.pyz ls services/) && anchor.pyz put last "registered: [$keys]"
    kill $!
    wait $!
    exit
}
trap stop TERM
python3 -m http.server 8080 &
wait
"""


def unit_from(page):
    """Return the unit on a page of the manual, for a cluster without TLS."""
    text = (manual.DIRECTORY / page).read_text()
    (unit,) = re.findall(r"```ini\n(\[Unit\].*?)```", text, re.DOTALL)
    return re.sub(r"Environment=ANCHOR_CA=.*\n", "", unit)


@pytest.fixture
def host(tmp_path, standalone):
    files = tmp_path / "files"
    (files / "web").mkdir(parents=True)
    (files / "web/server").write_text(SERVER)
    (files / "web/server").chmod(0o755)
    units = UNITS | {"web": service_unit(), "shop-config": unit_from("delivery.md")}
    for name, text in units.items():
        (files / f"{name}.service").write_text(text)
    unpacked = files / "cache/root/anchor"
    unpack = [shutil.copy(standalone, files / "anchor.pyz"), "--version"]  # slow in the guest
    subprocess.run(unpack, env=os.environ | {"SHIV_ROOT": str(unpacked)}, check=True)
    for name in "anchor", *(f"anchor-{client}" for client in CLIENTS):
        shutil.copytree(unpacked, files / "cache" / name, symlinks=True)
    with guest.booted(tmp_path, files) as machine:
        machine.run(SET_UP_HOST)
        yield machine
        print(machine.run("journalctl --unit='anchor*' --unit=web --unit='shop*' --unit='mnt-*'"))


def check_serving(host, pool):
    """Check that the node accepts a write, ``sync`` delivers it, and the server is registered."""
    host.wait_until("systemctl is-active anchor")
    host.run(f"anchor.pyz put shop/pool {pool}")
    host.wait_until(f"grep {pool} /etc/shop/shop.yaml")
    host.wait_until("journalctl --boot --unit=web --grep='registered 10.0.0.7:8080'")
    assert host.run("anchor.pyz ls services/") == "services/web/10-0-0-7-8080\n"


def test_a_host_stops_in_order_and_serves_again_after_a_reboot(host):
    assert "not mounted" in host.run(f"! {INSTALL}")
    assert host.run("ls -A /mnt/nas") == ""
    host.run("systemctl start mnt-nas.mount")
    assert "warning" not in host.run(INSTALL)
    assert "Permission denied" in host.run("! ls /mnt/nas/backups")
    host.run("systemctl enable copy-archive web shop-config; systemctl start web shop-config")
    check_serving(host, pool=20)
    host.wait_until("journalctl --unit=anchor --grep='backed up'")

    host.reboot()

    check_serving(host, pool=30)
    assert host.run("anchor.pyz get last") == "registered: []"
    host.wait_until("diff -rq /srv/nas/at-shutdown /srv/nas/backups | grep 'in /srv/nas/backups'")
    assert host.run("find /tmp /var/tmp -name 'anchor.pyz_*'") == ""
    host.run("systemctl stop web shop-config anchor")
    assert host.run("! systemctl is-failed web shop-config anchor").split() == ["inactive"] * 3

    host.run("""
        mv /var/lib/anchor/data /var/lib/anchor/data.old
        anchor.pyz snapshot restore /mnt/nas/at-shutdown --config /etc/anchor/anchor.toml
        systemctl start anchor
    """)
    assert host.run("anchor.pyz get shop/pool") == "20"
    assert host.run("anchor.pyz get last") == "registered: []"
