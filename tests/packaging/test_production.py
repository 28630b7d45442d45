"""The manual's way to production works as typed: over ssh, under systemd and with Prometheus."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.packaging.reader import Reader, log, sections, starts
from tests.packaging.ssh_hosts import HOME, NOEXEC, OTHER_USER_ID, RHEL_SUDO, Site
from tests.packaging.systemd_machine import why_unavailable
from tests.support.waiting import eventually

SKIP_REASON = why_unavailable()
pytestmark = [
    pytest.mark.system,
    pytest.mark.long,
    pytest.mark.skipif(SKIP_REASON is not None, reason=str(SKIP_REASON)),
]

MAX_COMMANDS = 11
BUSY_MACHINE_CHECKS = {"disk_latency", "round_trips"}


def commands_of(page: str, heading: str) -> list[str]:
    """Return the commands of a section."""
    return [command for command, _ in dict(sections(page))[heading]]


def findings(report: str) -> set[str]:
    """Return the checks of ``doctor`` that have not passed."""
    return set(re.findall(r"^(?:WARN|FAIL) +(\w+)", report, re.MULTILINE)) - BUSY_MACHINE_CHECKS


@pytest.fixture
def site(tmp_path: Path, pyz: Path, pyz_cache: Path) -> Iterator[Site]:
    with Site(tmp_path, pyz, pyz_cache) as started:
        started.start()
        yield started
        print(started.workstation.run("cat", f"{HOME}/background.log").stdout)
        for host in started.hosts.values():
            print(log(host))


def check_setup(site: Site, reader: Reader) -> None:
    reader.follow("Creating the certificates")
    (log_hint,) = set(re.findall("Log: (.*)", reader.follow("Installing the nodes")))
    assert "starting anchor" in reader.run_on(1, log_hint)
    assert reader.run_on(1, "ls") == ""  # neither the node's key, nor a file that becomes old
    reader.follow("Creating a token for an application")
    reader.follow("Setting up the alerts")
    assert findings(reader.follow("Checking the cluster")) == set()
    assert len(reader.typed) <= MAX_COMMANDS
    for command in reader.typed:
        assert command.startswith("for n in 1 2 3;") or not re.search(r"&&|[;|]", command)
    assert starts(site) == [1, 1, 1]

    targets = {f"https://host{number}:8001/metrics" for number in site.hosts}
    eventually("all targets are up", lambda: reader.healthy_targets() == targets)
    printed = yaml.safe_load(reader.run("cat alerts.yml"))["groups"]
    loaded = reader.prometheus("rules")["groups"]
    assert sum(len(group["rules"]) for group in loaded) == sum(len(g["rules"]) for g in printed) > 0

    reader.follow("Writing a first key")
    assert reader.run("stat -c %a billing.token anchor.token").split() == ["600", "600"]
    assert "forbidden" in reader.run("! ./anchor.pyz put app/x 1 --token-file billing.token 2>&1")


def check_renewal(site: Site, reader: Reader) -> None:
    """The page links to this section of another."""
    output = "".join(map(reader.run, commands_of("security", "Renewing certificates")))
    assert reader.run_on(1, "ls") == ""
    (hint,) = re.findall("sudo .* --secure DIR", output)
    assert "nothing to do" in reader.run_on(1, hint.replace("DIR", "/etc/anchor/secure"))
    for host in site.hosts.values():
        eventually("it is renewed", lambda host=host: "loaded a new certificate" in log(host))
    assert starts(site) == [1, 1, 1]


def check_upgrade(site: Site, reader: Reader) -> None:
    """The new file differs only in its zip comment, so that the nodes need not unpack it."""
    reader.run("scp anchor.pyz host2:")
    change = "with zipfile.ZipFile('anchor.pyz', 'a') as file: file.comment = b'new'"
    reader.run(f'python3 -c "import zipfile\n{change}"')
    commands = commands_of("upgrading", "Upgrading one node at a time")
    output = "".join(reader.run(each, with_errors=True) for each in commands)
    assert "All hosts run" in output
    assert re.findall("Delete that file: (.*)", output) == ["ssh host2 rm anchor.pyz"]
    reader.run("ssh host2 rm anchor.pyz")
    new = reader.run(f"sha256sum <{HOME}/anchor.pyz")
    for host in site.hosts.values():
        assert host.run("sh", "-c", "sha256sum </usr/local/bin/anchor.pyz").stdout == new
    assert starts(site) == [2, 2, 2]


def share_the_backups(site: Site, reader: Reader, warning: str) -> None:
    """Follow the hint for a host on which ``anchor`` has another ID."""
    ((heading, page),) = re.findall(r"see '(.*)' in: anchor.pyz help ([\w-]+)", warning)
    assert heading in reader.run(f"./anchor.pyz help {page}")
    commands = commands_of(page, heading)
    reader.run_on(1, " && ".join(each for each in commands if "/mnt/nas" in each))
    for number in site.hosts:
        reader.run_on(number, " && ".join(each for each in commands if "/mnt/nas" not in each))
        reader.run("./anchor.pyz ready --wait 1m")
    reader.run("./anchor.pyz leader transfer node3")
    reader.run("./anchor.pyz put app/shared written-by-host3")
    as_service = "sudo -u anchor env SHIV_ROOT=/var/cache/anchor"
    export = f"{as_service} /usr/local/bin/anchor.pyz export --archive=/mnt/nas/backups"
    eventually("it is archived", lambda: "app/shared" in reader.run_on(3, export), 120)
    assert reader.run_on(3, f"cd / && {as_service} find /mnt/nas/backups ! -writable") == ""


def check_replacement(site: Site, reader: Reader) -> None:
    site.hosts[3].power_off()
    reader.run("./anchor.pyz put app/late written-without-host3 --timeout 2m")
    site.add_host(3, RHEL_SUDO, OTHER_USER_ID, NOEXEC)
    forget_key, copy, install, *_ = commands_of("production", "Replacing a lost host")
    error = reader.run(f"{forget_key}\n{copy}\n! {{ {install}; }}", with_errors=True)
    assert "mounted noexec" in error
    assert "SHIV_ROOT" not in error
    (hint,) = re.findall("install again: (.*)", error)
    reader.run_on(3, hint)
    output = reader.follow("Replacing a lost host")
    assert "the other nodes" not in output
    assert reader.run_on(3, "ls") == ""
    share_the_backups(site, reader, output)
    print(reader.run("./anchor.pyz doctor || true"))
    # After so many restarts within seconds, it briefly warns that the leader changes often.
    eventually("doctor passes", lambda: not findings(reader.run("./anchor.pyz doctor")))
    assert reader.run("./anchor.pyz get app/late --endpoints host3:8001") == "written-without-host3"


def check_restore(site: Site, reader: Reader) -> None:
    export = "anchor.pyz", "export", "--archive=/mnt/nas/backups"
    eventually("both keys are archived", lambda: "app/late" in site.hosts[1].run(*export).stdout)
    cluster = (
        "curl -sf --cacert ca.crt --oauth2-bearer $(cat anchor.token) https://host2:8001/status"
    )
    before = json.loads(reader.run(cluster))["cluster_id"]
    for command in commands_of("backups", "Restoring a backup"):
        reader.run(command)
    assert reader.run("./anchor.pyz get app/billing/rate --token-file billing.token") == "19"
    assert json.loads(reader.run(cluster))["cluster_id"] != before
    assert reader.run("./anchor.pyz get app/late --endpoints host3:8001") == "written-without-host3"
    assert findings(reader.run("./anchor.pyz doctor")) == set()


def check_recovery(site: Site, reader: Reader) -> None:
    """Only host1's data is used, and the other hosts join it."""
    commands = commands_of("backups", "Recovering from a lost quorum")
    stop, inspect, copy, recover, start, *join = commands
    for number in site.hosts:
        reader.run_on(number, "sudo rm -r /var/lib/anchor/data.before")  # of the restore
        assert "LAST INDEX" in reader.run_on(number, f"{stop} && {inspect}")
    reader.run_on(1, f"{copy} && {recover} --yes && {start}")
    for number in 2, 3:
        reader.run_on(number, " && ".join(join))
        reader.run(f"./anchor.pyz ready --wait 2m --endpoints host{number}:8001")
    assert reader.run("./anchor.pyz members").count("follower") == 2
    assert reader.run("./anchor.pyz get app/late --endpoints host3:8001") == "written-without-host3"


def check_restore_on_an_added_host(site: Site, reader: Reader) -> None:
    """The first three nodes do not list that host, so they form an empty cluster."""
    site.add_host(4)
    reader.run("./anchor.pyz secure add ./secure --node node4=host4,10.0.0.4")
    output = reader.run(commands_of("production", "Installing the nodes")[0].replace("1 2 3", "4"))
    assert "Install the other nodes" not in output
    reader.run("./anchor.pyz ready --wait 1m --endpoints host4:8001")

    reader.run("./anchor.pyz snapshot save all.backup\nscp all.backup host4:")
    clear, restore, start, *_ = commands_of("backups", "Restoring a backup")
    clear, start = (each.replace("1 2 3", "1 2 3 4") for each in (clear, start))
    reader.run(clear.replace("data.before", "data.second"))
    restore = restore.replace("host1", "host4").replace("/mnt/nas/backups", "all.backup")
    assert "would form an empty cluster" in reader.run(f"! {restore}", with_errors=True)
    reader.run(f"{restore} --skip-peers-check")
    reader.run(start)
    hint = "start them with host4:7001 added to their --peers"
    eventually("node4 gives the hint", lambda: hint in log(site.hosts[4]))
    assert "move that directory away" not in log(site.hosts[4])

    reader.run(clear.replace("1 2 3 4", "1 2 3").replace("data.before", "data.empty"))
    peers = ",".join(f"host{number}:7001" for number in site.hosts)
    for number in 1, 2, 3:
        reader.run_on(number, f"sudo /usr/local/bin/anchor.pyz install --peers {peers}")
    reader.run("./anchor.pyz ready --wait 2m")
    assert reader.run("./anchor.pyz get app/late") == "written-without-host3"


def check_auditing(reader: Reader) -> None:
    switch, read = commands_of("auditing", "Collecting audit records")
    reader.run_on(2, switch)
    reader.run("./anchor.pyz ready --wait 2m")
    reader.run("./anchor.pyz user grant audited --read app/ --endpoints host2:8001")
    eventually("it is recorded", lambda: "audited" in reader.run_on(2, read))
    assert json.loads(reader.run_on(2, read).splitlines()[-1])["user"] == "admin"


def check_encryption(site: Site, reader: Reader) -> None:
    (schedule,) = commands_of("backups", "Scheduling backups")
    assert "nothing to do" in reader.run_on(1, schedule)
    create, install = commands_of("backups", "Encrypting backups")
    install = install.replace("age1...", reader.run(create).strip())
    for number in site.hosts:
        reader.run_on(number, install)
        reader.run("./anchor.pyz ready --wait 2m")
    encrypted = "sudo find /mnt/nas/backups -name '*.backup.age'"
    backup = eventually("a backup is encrypted", lambda: reader.run_on(1, encrypted), 120).split()[
        0
    ]
    reader.run(f"ssh host1 sudo cat {backup} > encrypted.backup")
    assert "KEYS" in reader.run("./anchor.pyz snapshot info encrypted.backup --identity backup.key")


def check_removal(reader: Reader) -> None:
    """That host's cache is a mount point."""
    reader.run("./anchor.pyz member remove node3")
    output = reader.run_on(3, "sudo /usr/local/bin/anchor.pyz uninstall")
    assert "If node3 is still a member" in output


def check_preserved_environment(reader: Reader) -> None:
    """With the user's HOME, root would unpack the file in that user's cache."""
    sudo = commands_of("backups", "Backing up to S3")[-1].partition(" install ")[0]
    reader.run_on(2, f"{sudo} --version")
    assert reader.run_on(2, "find . -user root ! -path './.ssh/*' -prune") == ""


def test_the_page_leads_to_production_and_through_an_upgrade_a_loss_and_a_restore(site):
    reader = Reader(site)
    check_setup(site, reader)
    check_renewal(site, reader)
    check_upgrade(site, reader)
    check_preserved_environment(reader)
    check_replacement(site, reader)
    check_restore(site, reader)
    assert reader.unread == []
    check_recovery(site, reader)
    check_restore_on_an_added_host(site, reader)
    check_auditing(reader)
    check_encryption(site, reader)
    check_removal(reader)
