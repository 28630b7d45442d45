"""Root restores and recovers an installed node, under a real systemd."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.packaging.systemd_machine import Machine, why_unavailable
from tests.support.backup.location_keys import new_identity
from tests.support.packaging.built_file import PYTHON, ROOT
from tests.support.waiting import eventually

SKIP_REASON = why_unavailable()
pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(SKIP_REASON is not None, reason=str(SKIP_REASON)),
]

DATA = "/var/lib/anchor/data"
BACKUPS = "/mnt/nas/backups"
SETTINGS = "/etc/anchor/anchor.toml"
RESTORE = f"anchor.pyz snapshot restore /root/all.backup --config {SETTINGS}"
READ = "anchor.pyz ready --wait=60 >/dev/null; anchor.pyz get k"
# As with root_squash, root has no access to other users' files.
SQUASHED = "setpriv --bounding-set=-dac_override,-dac_read_search,-chown,-fowner"


def shell(machine: Machine, script: str, status: int = 0) -> str:
    """Run commands in root's home directory. Return the output, or the errors if they must fail."""
    done = machine.run("sh", "-ec", f"cd /root\n{script}")
    assert done.returncode == status, (script, done.stdout, done.stderr)
    return done.stderr if status else done.stdout


def step(name: str) -> str:
    """Return a step of the manual."""
    page = (ROOT / "anchor/manual/backups.md").read_text()
    (script,) = re.findall(rf"<!-- recovery: {name} -->\n```sh\n(.*?)```", page, re.DOTALL)
    return script.replace("sudo ", "").replace("host1:7001", "127.0.0.1:7001 --yes")


@pytest.fixture(scope="module")
def installed(
    tmp_path_factory: pytest.TempPathFactory, pyz: Path, pyz_cache: Path
) -> Iterator[Machine]:
    """A machine whose stopped service has one key, an encrypted archive and a backup in /root."""
    directory = tmp_path_factory.mktemp("recovery")
    recipient = new_identity(directory / "backup.key")
    with Machine(directory) as machine:
        machine.fill_cache(pyz_cache)  # `install` has to create that of the service.
        shell(
            machine,
            f"""chmod 700 /root; install -m600 {directory}/backup.key /root
            mkdir -p /mnt/nas; mount -t tmpfs -o mode=755 nas /mnt/nas
            {PYTHON} {pyz} install --id=node1 --backup-to={BACKUPS} --backup-continuous \
                --backup-recipient={recipient}
            anchor.pyz ready --wait=60; anchor.pyz put k kept
            anchor.pyz snapshot save all.backup
            {SQUASHED} anchor.pyz snapshot save {BACKUPS}/manual.backup""",
        )
        log = ("anchor.pyz", "export", f"--archive={BACKUPS}", "--identity=/root/backup.key")
        eventually("the key is archived", lambda: "kept" in machine.run(*log).stdout, 120)
        shell(machine, "systemctl stop anchor")
        shell(machine, f"tar -cf installed.tar /var/lib/anchor /etc/anchor {BACKUPS}")
        yield machine


@pytest.fixture
def machine(installed: Machine) -> Iterator[Machine]:
    """That machine, which is reset after each test."""
    yield installed
    print(installed.run("journalctl", "--unit=anchor", "--output=cat", "--lines=30").stdout)
    shell(
        installed,
        """systemctl stop anchor
        rm -rf /var/lib/anchor /etc/anchor /mnt/nas/* /etc/systemd/system/anchor.service.d
        chown root: /mnt/nas; chmod 755 /mnt/nas
        tar -xf installed.tar -C /; systemctl daemon-reload""",
    )


def test_an_archive_is_restored_with_a_key_that_only_root_can_read(machine):
    restore = f"anchor.pyz snapshot restore {BACKUPS} --identity backup.key --config {SETTINGS}"
    assert "systemctl start anchor" in shell(machine, f"rm -r {DATA}; {restore}")
    shell(machine, "systemctl start anchor")
    assert shell(machine, READ) == "kept"
    assert "run systemctl stop anchor first" in shell(machine, RESTORE, 1)


def test_the_manual_recovers_a_node_and_fences_its_witness(machine):
    """A child process reads the witness."""
    shell(
        machine,
        f"""install -d -m700 -o anchor /mnt/nas/witness
        echo 'witness = "/mnt/nas/witness"' >>{SETTINGS}
        systemctl start anchor""",
    )

    def has_witness() -> bool:
        status = json.loads(shell(machine, "curl --silent localhost:8001/status"))
        return (status.get("witness") or {}).get("state") == "ok"

    eventually("the witness is added", has_witness, 120)
    assert "LAST INDEX" in shell(machine, step("inspect"))
    assert "The witness will be fenced" in shell(machine, step("recover"))
    assert shell(machine, READ) == "kept"
    assert "LAST INDEX" in shell(machine, f"anchor.pyz recover --dir {DATA}.before --show")
    assert shell(machine, "find /var/lib/anchor /mnt/nas/* ! -user anchor") == ""


def test_storage_that_denies_root_is_read_with_the_groups_of_the_unit(machine):
    shell(
        machine,
        f"""chown 4000:4000 /mnt/nas; chmod 750 /mnt/nas; rm -r {DATA}
        install -o anchor backup.key /etc/anchor
        cd /etc/systemd/system; mkdir anchor.service.d
        printf '[Service]\\nSupplementaryGroups=4000' >anchor.service.d/groups.conf
        systemctl daemon-reload""",
    )
    anchor, archive = f"{SQUASHED} anchor.pyz", f"{BACKUPS} --identity /etc/anchor/backup.key"
    assert "All of it was verified" in shell(machine, f"{anchor} snapshot info {archive}")
    assert "node1" in shell(machine, f"{anchor} snapshot info {BACKUPS}/manual.backup")
    shell(machine, f"{anchor} export --archive {archive} keys.jsonl; grep kept keys.jsonl")
    assert "pass --config" in shell(machine, f"{anchor} snapshot restore {archive} --id node1", 1)
    shell(machine, f"{anchor} snapshot restore {archive} --config {SETTINGS}")
    assert shell(machine, f"stat -c %U keys.jsonl {DATA}").split() == ["root", "anchor"]


@pytest.mark.parametrize("loss", ["rm -r /var/lib/anchor", f"rm -r {DATA}; mkdir {DATA}"])
def test_a_lost_data_directory_is_created_for_the_service(machine, loss):
    shell(machine, f"{loss}; {RESTORE}")
    assert shell(machine, "find /var/lib/anchor ! -user anchor -o ! -group anchor") == ""


def test_nothing_is_restored_below_a_missing_mount(machine, request):
    request.addfinalizer(lambda: machine.run("rm", "/etc/fstab"))
    shell(machine, f"rm -r {DATA}; echo 'disk /var/lib/anchor tmpfs noauto' >/etc/fstab")
    assert "is not mounted" in shell(machine, RESTORE, 1)
    shell(machine, f"test ! -e {DATA}")


def test_the_advice_for_data_that_root_has_copied_works(machine):
    show = f"anchor.pyz recover --dir {DATA} --show"
    advice = shell(machine, f"chown -R root: {DATA}; {show}", 1).partition(", run ")[2]
    assert "LAST INDEX" in shell(machine, advice + show)


def test_root_keeps_a_directory_that_is_not_the_services(machine):
    assert "systemctl" not in shell(machine, f"{RESTORE} --dir drill")
    assert shell(machine, "find drill ! -user root") == ""


def test_root_remains_root_where_systemd_does_not_run(machine):
    container = f"unshare --mount sh -c 'mount -t tmpfs run /run && {RESTORE}'"
    shell(machine, f"rm -r {DATA}; {container}")
    assert shell(machine, f"find {DATA} ! -user root") == ""


def test_the_credentials_of_the_service_are_used_but_never_mixed_with_others(machine):
    """The server is a node, which is enough to show where a request goes."""
    variables = "AWS_ENDPOINT_URL=http://127.0.0.1:8001 AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b"
    shell(machine, f"systemctl start anchor; printf '%s\\n' {variables} >/etc/anchor/aws.env")
    info = "anchor.pyz snapshot info s3://bucket/anchor"
    without_keys = shell(machine, f"{variables.split(maxsplit=1)[0]} {info}", 1)
    assert "AWS_ACCESS_KEY_ID" in without_keys
    assert shell(machine, info, 1) == shell(machine, f"{variables} {info}", 1) != without_keys


def test_the_service_can_read_the_hash_of_a_new_admin_token(machine):
    replace = "anchor.pyz secure admin /etc/anchor/secure"
    shell(machine, f"{replace}; chown -R anchor: /etc/anchor/secure; {replace}")
    assert shell(machine, "find /etc/anchor/secure ! -user anchor") == ""
