"""Installed clusters go from the last release's plain file to this one and back, while serving."""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.packaging.reader import Reader, starts
from tests.packaging.ssh_hosts import HOME, Site
from tests.packaging.systemd_machine import why_unavailable
from tests.support.packaging.built_file import PYTHON, ROOT, build, shared_directory, unpack_once
from tests.support.programs.debian import locked
from tests.support.released.versions import RELEASED

SKIP_REASON = why_unavailable()
pytestmark = [
    pytest.mark.system,
    pytest.mark.long,
    pytest.mark.skipif(SKIP_REASON is not None, reason=str(SKIP_REASON)),
]

HOSTS = "host1 host2 host3"
INSTALL = "sudo /usr/local/bin/anchor.pyz install"
UNIT = "/etc/systemd/system/anchor.service"
SETTINGS = "/etc/anchor/anchor.toml"
CREATE = "./anchor.pyz secure new ./secure --node node1=host1 --node node2=host2 --node node3=host3"
INSTALL_ALL = r"""for n in 1 2 3; do
  scp -r anchor.pyz secure/node$n host$n:
  ssh host$n sudo ./anchor.pyz install --id node$n --secure node$n \
    --host 0.0.0.0 --advertise host$n \
    --bootstrap-expect 3 --peers host1:7001,host2:7001,host3:7001 &&
    ssh host$n rm -r anchor.pyz node$n
done"""
WAIT = "./anchor.pyz ready --wait 1m --endpoints host1:8001"


@pytest.fixture(scope="module")
def released_pyz(tmp_path_factory):
    directory = shared_directory(tmp_path_factory) / "released"
    with locked(directory):
        if not (directory / "anchor.pyz").exists():
            archive = subprocess.check_output(["git", "archive", RELEASED[-1].commit], cwd=ROOT)
            (checkout := directory / "checkout").mkdir(exist_ok=True)
            subprocess.run(["tar", "-xC", checkout], input=archive, check=True)
            options = [] if RELEASED[-1].version == "0.12.0" else ["--plain"]  # then the default
            build(checkout, directory / "anchor.pyz", PYTHON, *options)
    return directory / "anchor.pyz"


@pytest.fixture
def site(tmp_path, tmp_path_factory, pyz, pyz_cache, released_pyz):
    """The administrator has the release as ``anchor.pyz``, and this version in ``new``."""
    released_cache = unpack_once(tmp_path_factory, "released", released_pyz)
    with Site(tmp_path, released_pyz, released_cache) as started:
        started.start()
        started.workstation.run("install", "-D", pyz, f"{HOME}/new/anchor.pyz")
        started.workstation.fill_cache(pyz_cache, "/srv/cache")
        started.workstation.run("sh", "-c", f"cp -a /srv/cache/* {HOME}/.cache/anchor")
        for host in started.hosts.values():
            host.fill_cache(pyz_cache, "/root/.cache/anchor")
            host.fill_cache(pyz_cache, "/var/cache/anchor")
        yield started


def prepare(reader):
    reader.run("export ANCHOR_ENDPOINTS=host1:8001,host2:8001,host3:8001")
    reader.run("./anchor.pyz ready --wait 2m\nnew/anchor.pyz example upgrade >upgrade.sh")


def roll(site, reader, file):
    """Run the script while a client counts. Each node must restart once, and no write may fail.

    Returns what the script has printed.
    """
    before = starts(site)
    output = reader.run(
        "rm -f done\n"
        "(n=0; until [ -e done ]; do ./anchor.pyz put count $((n += 1)) --timeout 1m >/dev/null\n"
        "  echo $n >count; sleep 0.5; done) &\n"
        f"trap 'touch done' EXIT\nbash upgrade.sh {file} {HOSTS}\ntouch done\nwait $!",
        with_errors=True,
    )
    assert starts(site) == [each + 1 for each in before]
    for number in site.hosts:
        assert reader.run_on(number, "cksum </usr/local/bin/anchor.pyz") == reader.run(
            f"cksum <{file}"
        )
        count = reader.run(f"./anchor.pyz get count --endpoints host{number}:8001")
        assert count == reader.run("cat count").strip()
    return output


def refusal(site, reader, command):
    """Return the errors of a command that must fail without stopping a node."""
    before = starts(site)
    errors = reader.run(f"! {{ {command}; }}", with_errors=True)
    assert starts(site) == before
    reader.run("./anchor.pyz ready --wait 2m")
    return errors


def test_a_plain_cluster_keeps_its_consent_and_can_then_be_secured(site):
    reader = Reader(site)
    reader.run(CREATE.replace("./anchor.pyz", "XDG_CONFIG_HOME=$PWD/elsewhere ./anchor.pyz"))
    reader.run(INSTALL_ALL.replace("--secure node$n", "--insecure"))
    prepare(reader)
    python = "/opt/system-python/bin/python3.14"
    reader.run_on(1, f"sudo sed -i 's|^ExecStart=|&{python} |' {UNIT}")
    reader.run_on(1, "sudo systemctl daemon-reload")

    output = roll(site, reader, "new/anchor.pyz")
    assert re.findall("OpenSSL, which the updates of (.*) do not reach", output) == HOSTS.split()
    assert python not in reader.run_on(1, "sudo systemctl show --property=ExecStart anchor")

    def is_insecure():
        return "ANCHOR_INSECURE" in reader.run_on(1, "sudo systemctl cat anchor")

    reader.run_on(1, f"{INSTALL} --log-level debug")
    assert is_insecure()
    assert "insecure" not in reader.run_on(1, f"cat {SETTINGS}")

    reader.run("scp -r secure/node1 host1:")
    reader.run_on(1, f"{INSTALL} --secure node1 --secure-mode permissive")
    assert not is_insecure()
    reader.run("./anchor.pyz ready --wait 2m")
    assert "--secure-mode strict" in refusal(site, reader, f"ssh host1 {INSTALL} --secure node1")
    reader.run("./anchor.pyz secure renew ./secure\nscp -r secure/node1 host1:")
    renewal = reader.run_on(1, f"{INSTALL} --secure node1 --secure-mode permissive")
    assert ("copied the certificates" in renewal, "restarted" in renewal) == (True, False)


def test_a_secure_cluster_needs_no_flag_and_stays_secure(site):
    reader = Reader(site)
    assert [reader.run(command) for command in (CREATE, INSTALL_ALL, WAIT)][-1] == "OK\n"
    prepare(reader)

    reader.run_on(3, f"echo 'history = 604800' | sudo tee -a {SETTINGS}")
    errors = refusal(site, reader, f"bash upgrade.sh new/anchor.pyz {HOSTS}")
    assert "history = 604800: must be a number with a unit" in errors
    reader.run_on(3, f"sudo sed -i /^history/d {SETTINGS}")
    roll(site, reader, "new/anchor.pyz")
    assert "ANCHOR_INSECURE" not in reader.run_on(1, "sudo systemctl cat anchor")

    reader.run_on(1, f"sudo sed -i.good /^secure/d {SETTINGS}")
    errors = refusal(site, reader, f"ssh host1 {INSTALL} --host 127.0.0.1")
    assert "this data has required TLS" in errors
    reader.run_on(1, f"sudo mv {SETTINGS}.good {SETTINGS}")
    assert "OpenSSL" not in roll(site, reader, "./anchor.pyz")
