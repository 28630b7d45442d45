"""The image and the Compose file of ``examples/docker``."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from anchor.cli.parse import RunNode, plan_for
from tests import debian
from tests.cluster.processes import eventually
from tests.packaging.containers import OFFLINE, Started
from tests.packaging.dockerfile import StepError, steps, variables
from tests.packaging.image import CONTEXT, PYTHON, SUITES, image_of, make, size_bytes

# A module that no test loads could still need a library that the image lacks.
IMPORT_ALL = """
import importlib, pkgutil, sys
sys.path.append("/usr/local/lib/anchor")
import anchor
for module in pkgutil.walk_packages(anchor.__path__, "anchor."):
    if module.name != "anchor.__main__":
        importlib.import_module(module.name)
"""


@pytest.fixture(name="_root")
def root_without_docker() -> None:
    """Skip the test if an image cannot be built here."""
    if PYTHON not in SUITES or os.geteuid() != 0:
        pytest.skip("needs root and a Debian release with this Python")
    debian.wanted("bookworm", "mmdebstrap")


@pytest.mark.long
@pytest.mark.usefixtures("_root")
def test_docker_run_without_a_word_starts_a_node_that_serves(pyz: Path) -> None:
    """The container is offline and unprivileged, and can write only to its volume."""
    image = image_of(pyz)
    assert size_bytes(image) < 120_000_000
    with Started(image, *OFFLINE) as container:

        def says(*command: str) -> str:
            done = container.enter(*command)
            assert done.returncode == 0, done
            return done.stdout

        eventually("it is healthy", lambda: container.enter(*image.health).returncode == 0)
        says("anchor", "ready", "--wait", "60s")
        says("anchor", "put", "greeting", "hello")
        assert says("anchor", "get", "greeting") == "hello"
        says("python3", "-c", IMPORT_ALL)
        assert "Read-only" in container.enter("python3", "-c", "open('/etc/new', 'w')").stderr
        assert container.stop() == 0


@pytest.mark.usefixtures("_root")
def test_without_the_file_it_is_told_how_to_get_one(tmp_path: Path) -> None:
    """This happens in a fresh checkout when ``examples/docker`` is the build context."""
    for name in ("Dockerfile", "Dockerfile.dockerignore", "make_root.py"):
        shutil.copy(CONTEXT / name, tmp_path)
    with pytest.raises(StepError, match=r"run `python3 build_zipapp.py`, or let Docker build it: "):
        make(tmp_path, tmp_path / "root")


def test_the_dockerfile_does_nothing_that_is_known_to_go_wrong() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    command = [hadolint, CONTEXT / "Dockerfile"]
    said = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (said.returncode, said.stdout) == (0, ""), said


def test_compose_starts_one_cluster_of_three() -> None:
    """The file is valid, and each node gets its own ID and the others as peers."""
    from compose_spec import PyOptions  # noqa: PLC0415 - slow to import

    compose = PyOptions(apply_merge=True).from_yaml((CONTEXT / "compose.yaml").read_text())
    compose.validate()
    (of_image,) = (rest for step, rest in steps(CONTEXT / "Dockerfile") if step == "ENV")
    names = compose.service_names()
    assert len(names) == 3
    for name in names:
        service = compose.get_service(name)
        assert service is not None
        told = service.model_dump()
        plan = plan_for(told["command"], variables(of_image) | told["environment"], "anchor")
        assert isinstance(plan, RunNode), plan
        assert plan.warnings == ()
        assert (plan.settings.node_id, plan.settings.address) == (name, f"{name}:7001")
        assert set(plan.settings.peers) == {f"{each}:7001" for each in names if each != name}
        assert plan.settings.bootstrap_expect == len(names)
