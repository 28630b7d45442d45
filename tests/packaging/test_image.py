"""The image and the Compose file of ``examples/docker``."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunNode
from anchor.conventions.jobs import Record
from build_zipapp import fill_context
from tests.support.packaging.containers import OFFLINE, RunningContainer
from tests.support.packaging.dockerfile import StepError, steps, variables
from tests.support.packaging.image import CONTEXT, image_of, make, size_bytes
from tests.support.programs import debian
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended

# A module that no test loads could still need a library that the image lacks.
IMPORT_ALL = """
import importlib, pkgutil
import anchor
for module in pkgutil.walk_packages(anchor.__path__, "anchor."):
    if module.name not in ("anchor.__main__", "anchor.testing.plugin"):  # only pytest loads it
        importlib.import_module(module.name)
"""
INSECURE = {"ANCHOR_INSECURE": "1"}
RUN_ONCE = """
import os, signal
print(os.environ["ANCHOR_TICK_TIME"], flush=True)
cron = open(f"/proc/{os.getppid()}/stat").read().split()[3]
os.kill(int(cron), signal.SIGTERM)
"""


@pytest.fixture(name="_root")
def root_without_docker() -> None:
    """Skip the test if an image cannot be built here."""
    if os.geteuid() != 0:
        pytest.skip("needs root")
    debian.require_packages("bookworm", "mmdebstrap")


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_the_default_command_starts_a_working_node_if_it_may_be_insecure(standalone: Path) -> None:
    """The container is offline and unprivileged, and can write only to its volume."""
    image = image_of(standalone)
    assert size_bytes(image) < 140_000_000
    assert list(image.root.glob("usr/local/share/licenses/openssl/*"))
    with RunningContainer(image, *OFFLINE, environment=INSECURE) as container:

        def output_of(*command: str) -> str:
            done = container.execute(*command)
            assert done.returncode == 0, done
            return done.stdout

        eventually("it is healthy", lambda: container.execute(*image.health).returncode == 0)
        output_of("anchor", "ready", "--wait", "60s")
        output_of("anchor", "put", "greeting", "hello")
        assert output_of("anchor", "get", "greeting") == "hello"
        output_of("python3", "-c", IMPORT_ALL)
        output_of("python3", "-c", "import curses, urllib.request; curses.setupterm('xterm')")
        certificates = "import ssl; print(len(ssl.create_default_context().get_ca_certs()))"
        assert int(output_of("python3", "-c", certificates)) > 0
        cron = ("anchor", "cron", "job", "* * * * *", "--timezone=Asia/Kathmandu", "--")
        output_of("anchor", "put", "job.ticks", Record(0, "earlier", "", ((0, 0),)).encode())
        assert container.execute(*cron, "python3", "-c", RUN_ONCE).stdout.endswith(":00+05:45\n")
        assert "Read-only" in container.execute("python3", "-c", "open('/etc/new', 'w')").stderr
        for words in (
            "sync app/ --to /tmp/app.json --check true",
            "exec app/ --restart --rollout r --check true -- python3",
            "register web localhost:80 --check true",
            "edit greeting",
        ):
            refused = container.execute("anchor", *words.split())
            assert (refused.returncode, "image has no shell" in refused.stderr) == (2, True), (
                refused
            )
        assert container.stop() == 0


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_a_bare_container_explains_how_to_start_and_works_with_tls(
    standalone: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    image, volumes = image_of(standalone), {"/data": tmp_path / "volume"}

    def start(words: str) -> RunningContainer:
        return RunningContainer(replace(image, command=words.split()), *OFFLINE, volumes=volumes)

    with start("") as container:
        assert container.wait() != 0
    assert "-p 127.0.0.1:8001:8001 -e ANCHOR_INSECURE=1" in capfd.readouterr().err
    with start("secure new /data/secure --node node1=localhost") as container:
        assert container.wait() == 0
    with start("--secure /data/secure/node1 --dir /data/node") as container:
        eventually("it is healthy", lambda: container.execute(*image.health).returncode == 0)
        assert container.stop() == 0


def anchor(container: RunningContainer, *arguments: str) -> str:
    """Return the output of a subcommand, which runs once the container's node is ready."""
    eventually("it is ready", lambda: container.execute("anchor", "ready").returncode == 0)
    done = container.execute("anchor", *arguments)
    assert done.returncode == 0, done
    return done.stdout


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_an_archive_is_restored_under_a_read_only_root(standalone: Path, tmp_path: Path) -> None:
    image, volumes = image_of(standalone), {"/data": tmp_path / "volume"}

    def start(words: str, **environment: str) -> RunningContainer:
        command = replace(image, command=words.split())
        environment |= INSECURE
        return RunningContainer(command, *OFFLINE, environment=environment, volumes=volumes)

    for directory in (volumes["/data"], volumes["/data"] / "archive"):
        directory.mkdir()
        os.chown(directory, image.user, image.user)
    with start("--dir /data/old --backup-to /data/archive --backup-continuous") as container:
        anchor(container, "put", "greeting", "hello")
        export = "anchor", "export", "--archive=/data/archive", "-"
        eventually("it is archived", lambda: "hello" in container.execute(*export).stdout)
        assert container.stop() == 0
    new = {"ANCHOR_ID": "new", "ANCHOR_ADVERTISE": "127.0.0.2", "ANCHOR_DIR": "/data/new"}
    with start("snapshot restore /data/archive", **new) as container:
        assert container.wait() == 0
    with start("", **new) as container:
        assert anchor(container, "get", "greeting") == "hello"
        assert {"new", "127.0.0.2:7001"} <= {*anchor(container, "members").split()}


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_a_volume_of_another_id_names_the_id_that_opens_it(
    standalone: Path, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """The image of 0.7.0 ignored ``ANCHOR_ID``, so its volumes belong to ``node1``."""
    image, volumes = image_of(standalone), {"/data": tmp_path / "volume"}
    released = replace(image, command=["--id", "node1", "--advertise", "localhost"])
    named = INSECURE | {"ANCHOR_ID": "mine", "ANCHOR_ADVERTISE": "127.0.0.2"}
    with RunningContainer(released, *OFFLINE, environment=named, volumes=volumes) as container:
        anchor(container, "put", "greeting", "hello")
        assert container.stop() == 0
    with RunningContainer(image, *OFFLINE, environment=named, volumes=volumes) as container:
        assert container.wait() != 0
    assert "belongs to node 'node1', not to 'mine'; use that --id" in capfd.readouterr().err
    corrected = named | {"ANCHOR_ID": "node1"}
    with RunningContainer(image, *OFFLINE, environment=corrected, volumes=volumes) as container:
        assert anchor(container, "get", "greeting") == "hello"
    with RunningContainer(image, *OFFLINE, environment=named) as container:
        assert "mine" in anchor(container, "members").split()


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_the_image_can_be_built_after_a_plain_build(tmp_path: Path) -> None:
    context = shutil.copytree(CONTEXT, tmp_path / "context")
    (context / "anchor.pyz").write_text("#!/bin/sh\necho an earlier build; exit 1\n")
    fill_context(context, None)
    image = make(context, tmp_path / "root", is_online=True)
    with RunningContainer(image, *OFFLINE, environment=INSECURE) as container:
        eventually("it is healthy", lambda: container.execute(*image.health).returncode == 0)


@pytest.mark.usefixtures("_root")
def test_a_missing_pyz_fails_the_build_with_a_hint(tmp_path: Path) -> None:
    """This happens in a fresh checkout when ``examples/docker`` is the build context."""
    for name in ("Dockerfile", "Dockerfile.dockerignore", "make_root.py"):
        shutil.copy(CONTEXT / name, tmp_path)
    with pytest.raises(StepError, match=r"zipapp.py --standalone`, or let Docker build it: "):
        make(tmp_path, tmp_path / "root")


def test_the_dockerfile_passes_hadolint() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    command = [hadolint, CONTEXT / "Dockerfile"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, ""), result


def test_compose_starts_one_cluster_of_three() -> None:
    """The file is valid, and each node gets its own ID and the others as peers."""
    from compose_spec import PyOptions  # noqa: PLC0415 - slow to import

    compose = PyOptions(apply_merge=True).from_yaml((CONTEXT / "compose.yaml").read_text())
    compose.validate()
    (image_variables,) = (rest for step, rest in steps(CONTEXT / "Dockerfile") if step == "ENV")
    names = compose.service_names()
    assert len(names) == 3
    for name in names:
        service = compose.get_service(name)
        assert service is not None
        configuration = service.model_dump()
        plan = parse_command_line(
            configuration["command"],
            variables(image_variables) | configuration["environment"],
            "anchor",
        )
        assert isinstance(plan, RunNode), plan
        assert plan.warnings == ()
        assert (plan.settings.node_id, plan.settings.address) == (name, f"{name}:7001")
        assert set(plan.settings.peers) == {f"{each}:7001" for each in names if each != name}
        assert plan.settings.bootstrap_expect == len(names)
