"""Command lines in the container image, which has defaults for a single node and no shell."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from anchor.agent.runner import command
from anchor.cli.parse.actions import RunSubcommand
from anchor.cli.parse.node import IMAGE_VARIABLE
from anchor.cli.usage import manual
from tests.support.cli.parse import node, plan, usage_errors
from tests.support.packaging.dockerfile import steps, variables

ROOT = Path(__file__).parents[3]
DOCKERFILE = ROOT / "examples/docker/Dockerfile"
IMAGE = variables(dict(steps(DOCKERFILE))["ENV"])


@pytest.mark.parametrize(
    ("line", "environ", "expected"),
    [
        ("", {}, "node1 localhost:7001"),
        ("", {"ANCHOR_HOST": "127.0.0.2"}, "node1 localhost:7001"),
        ("", {"ANCHOR_PEERS": "127.0.0.1:7002"}, "node1 localhost:7001"),
        ("", {"ANCHOR_ID": "a"}, "a localhost:7001"),
        ("", {"ANCHOR_ADVERTISE": "127.0.0.2"}, "node1 127.0.0.2:7001"),
        ("--port 7005", {}, "node1 localhost:7005"),
        ("--id a", {"ANCHOR_ID": "b"}, "a localhost:7001"),
    ],
)
def test_a_single_node_needs_no_id_or_address(line, environ, expected):
    settings = node(line, **IMAGE | environ)
    assert f"{settings.node_id} {settings.address}" == expected


@pytest.mark.parametrize(
    ("line", "environ"),
    [
        ("--id a --peers 127.0.0.2:7002", {}),
        ("--advertise 127.0.0.3 --peers 127.0.0.2:7002", {}),
        ("", {"ANCHOR_ID": "a", "ANCHOR_PEERS": "127.0.0.2:7002"}),
        ("--id a --host 127.0.0.2", {}),
        ("--config {}", {}),
        ("--cluster 3", {}),
        ("", {"ANCHOR_CLUSTER": "3"}),
        ("snapshot restore all.backup", {}),
        ("get key", {}),
    ],
)
def test_other_commands_get_no_defaults(line, environ, tmp_path):
    (file := tmp_path / "anchor.toml").write_text('id = "a"\nadvertise = "127.0.0.2"\n')
    line, environ = line.format(file), IMAGE | environ
    assert plan(line, **environ) == plan(line, **environ | {IMAGE_VARIABLE: ""})


def test_only_a_check_command_needs_a_shell(monkeypatch, tmp_path):
    monkeypatch.setattr(command, "SHELL", str(tmp_path / "sh"))
    for line in ("sync app/ --to app.json", "register web localhost:80"):
        (error,) = usage_errors(f"{line} --check true")
        assert "image has no shell" in error
    for check in ("tcp", "http://localhost/"):
        assert isinstance(plan(f"register web localhost:80 --check {check}"), RunSubcommand)


@pytest.mark.system
@pytest.mark.parametrize("arguments", [[], ["--log-level=debug"]])
def test_the_image_starts_no_node_without_tls_by_default(arguments, tmp_path):
    command = sys.executable, DOCKERFILE.with_name("entrypoint.py"), *arguments
    environ = IMAGE | {"ANCHOR_DIR": str(tmp_path), "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        command, env=environ, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode != 0
    assert "--secure DIR" in done.stderr
    assert ("-p 127.0.0.1:8001:8001 -e ANCHOR_INSECURE=1" in done.stderr) == (not arguments)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("path", [DOCKERFILE, manual.DIRECTORY / "deploy.md"])
def test_docker_run_without_tls_publishes_only_on_loopback(path):
    (line,) = re.findall(r"docker run .*", path.read_text())
    assert re.findall(r"-p (\S+)", line) == ["127.0.0.1:8001:8001"]
    assert node("", **IMAGE | dict(re.findall(r"-e (\w+)=(\S+)", line))).is_insecure


def test_compose_runs_without_tls_and_publishes_only_on_loopback():
    services = yaml.safe_load(DOCKERFILE.with_name("compose.yaml").read_text())["services"]
    assert len(services) == 3
    for service in services.values():
        assert node(" ".join(service["command"]), **IMAGE | service["environment"]).is_insecure
        assert [port.partition(":")[0] for port in service["ports"]] == ["127.0.0.1"]
