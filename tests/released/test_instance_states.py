"""Instance states that a release has stored, and a service with hosts of both versions."""

import json
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from anchor.conventions.protocols import NEWEST_PROTOCOL
from tests.support.agent.discovery_programs import running
from tests.support.cluster.processes import NodeProcess, command
from tests.support.released.running import only_last, run_subcommand, single_node, start
from tests.support.released.versions import ROOT, since
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

ADDRESS, SECOND_ADDRESS = "127.0.0.7:80", "127.0.0.8:80"


class Service(NamedTuple):
    """The service ``web``, through the subcommands of one version."""

    node: NodeProcess
    sources: Path | None

    def run(self, *words):
        done = run_subcommand(self.sources, *words, f"--endpoints={self.node.url}")
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    def registered(self, address, *flags):
        words = [*command(self.sources), "register", "web", address, "--ttl=3s", *flags]
        return running(words, self.sources or ROOT, ANCHOR_ENDPOINTS=self.node.url)

    def wait_for(self, address, state, output=""):
        def has_state():
            return any(
                (each["address"], each["state"]) == (address, state) and output in each["output"]
                for each in json.loads(self.run("services", "--all", "--json"))["instances"]
            )

        eventually(f"{address} is {state}", has_state, poll_seconds=0.5)

    def has_standby_after(self, revision):
        entries = json.loads(self.node.request("GET", "/kv?prefix=instance-states/")[2])["entries"]
        standbys = (each for each in entries if each["key"].endswith("/standby"))
        return any(each["mod_revision"] > revision for each in standbys)


@pytest.mark.parametrize("released", since("0.6.0"), ids=str)
def test_a_maintenance_and_a_lost_instance_survive_a_full_stop(tmp_path, released, sources):
    with single_node(tmp_path / "node", sources, released.protocol) as node:
        old, new = Service(node, sources), Service(node, None)
        with old.registered(ADDRESS), old.registered(SECOND_ADDRESS):
            old.wait_for(ADDRESS, "healthy")
            old.wait_for(SECOND_ADDRESS, "healthy")
            old.run("services", "web", ADDRESS, "--maintenance=new disk")
            old.wait_for(ADDRESS, "maintenance", "new disk")
        node.kill_and_wait()
        start(node, None, NEWEST_PROTOCOL)
        new.wait_for(SECOND_ADDRESS, "lost")
        revision = node.status()["revision"]
        with new.registered(ADDRESS):
            # ``--resume`` fails if the registration writes its record at the same time.
            eventually("it is registered", lambda: new.has_standby_after(revision))
            new.wait_for(ADDRESS, "maintenance", "new disk")
            new.run("services", "web", ADDRESS, "--resume")
            new.wait_for(ADDRESS, "healthy")
        new.run("services", "web", SECOND_ADDRESS, "--forget")
        assert SECOND_ADDRESS not in new.run("services", "--all")


@only_last
@pytest.mark.parametrize("is_reader_newer", [True, False])
def test_each_version_reads_the_states_of_the_other(tmp_path, sources, is_reader_newer):
    """Each version registers one instance."""
    sick, template = tmp_path / "sick", tmp_path / "template"
    template.write_text("{{ instances | map(attribute='address') | sort | join(' ') }}")

    def kept():
        flags = f"--template={template}", "--min-healthy=100%", "--once", "--to=-"
        return reader.run("sync", "services/web/", *flags).split()

    with single_node(tmp_path / "node", None, NEWEST_PROTOCOL) as node, ExitStack() as stack:
        old, new = Service(node, sources), Service(node, None)
        writer, reader = (old, new) if is_reader_newer else (new, old)
        stack.enter_context(reader.registered(SECOND_ADDRESS))
        check = f"--check=! cat {sick}", "--check-interval=0.1s"
        process = stack.enter_context(writer.registered(ADDRESS, *check))
        writer.wait_for(SECOND_ADDRESS, "healthy")
        reader.wait_for(ADDRESS, "healthy")
        reader.run("services", "web", ADDRESS, "--maintenance=new disk")
        reader.wait_for(ADDRESS, "maintenance", "new disk")
        assert kept() == [SECOND_ADDRESS]
        reader.run("services", "web", ADDRESS, "--resume")
        reader.wait_for(ADDRESS, "healthy")
        sick.write_text("no disk")
        reader.wait_for(ADDRESS, "failing", "no disk")
        assert kept() == [ADDRESS, SECOND_ADDRESS]
        process.kill()
        reader.wait_for(ADDRESS, "lost")
        reader.run("services", "web", ADDRESS, "--forget")
        assert kept() == [SECOND_ADDRESS]
