"""Hosts are upgraded one by one, so each version must understand the other's instance states."""

import json
from contextlib import ExitStack

import pytest

from tests.agent.discovery.programs import running
from tests.cluster.processes import command
from tests.released.running import run_subcommand, single_node
from tests.released.versions import ROOT, SINCE_VERSION_0_6
from tests.support.waiting import eventually

ADDRESS, SECOND_ADDRESS = "127.0.0.7:80", "127.0.0.8:80"


@pytest.mark.parametrize("released", SINCE_VERSION_0_6, ids=str)
@pytest.mark.parametrize("is_reader_newer", [True, pytest.param(False, marks=pytest.mark.extended)])
def test_each_version_reads_the_states_of_the_other(tmp_path, released, sources, is_reader_newer):
    writer, reader = (sources, None) if is_reader_newer else (None, sources)
    sick, template = tmp_path / "sick", tmp_path / "template"
    template.write_text("{{ instances | map(attribute='address') | sort | join(' ') }}")

    def run(*words):
        done = run_subcommand(reader, *words, f"--endpoints={node.url}")
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    def register(address, *flags):
        words = [*command(writer), "register", "web", address, "--ttl=3s", *flags]
        return stack.enter_context(running(words, writer or ROOT, ANCHOR_ENDPOINTS=node.url))

    def wait_for(state, output="", address=ADDRESS):
        def has_state():
            return any(
                (each["address"], each["state"]) == (address, state) and output in each["output"]
                for each in json.loads(run("services", "--all", "--json"))["instances"]
            )

        eventually(f"{address} is {state}", has_state, poll_seconds=0.5)

    def kept():
        flags = f"--template={template}", "--min-healthy=100%", "--once", "--to=-"
        return run("sync", "services/web/", *flags).split()

    with single_node(tmp_path / "node", sources, released.protocol) as node, ExitStack() as stack:
        register(SECOND_ADDRESS)
        process = register(ADDRESS, f"--check=! cat {sick}", "--check-interval=0.1s")
        wait_for("healthy", address=SECOND_ADDRESS)
        wait_for("healthy")
        run("services", "web", ADDRESS, "--maintenance=new disk")
        wait_for("maintenance", "new disk")
        assert kept() == [SECOND_ADDRESS]
        run("services", "web", ADDRESS, "--resume")
        wait_for("healthy")
        sick.write_text("no disk")
        wait_for("failing", "no disk")
        assert kept() == [ADDRESS, SECOND_ADDRESS]
        process.kill()
        wait_for("lost")
        run("services", "web", ADDRESS, "--forget")
        assert kept() == [SECOND_ADDRESS]
