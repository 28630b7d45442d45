"""Checks the manual's pages on pods without a cluster. ``test_applications.py`` runs them."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path

import pytest

from anchor.agent.delivery.process_target import CHECK_TIMEOUT_SECONDS, STARTUP_SECONDS
from anchor.cli.options.loader import unknown_variables
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunSubcommand
from tests.kubernetes.recipes import BLOCKS, manifests, with_service_account
from tests.kubernetes.rendering import Manifest
from tests.kubernetes.validation import reference_errors
from tests.support.security.issuers import FakeIssuer

pytestmark = pytest.mark.system

KEYS = "/tmp/keys.json"  # noqa: S108 - in the pod


def parsed(words: list[str]) -> RunSubcommand:
    plan = parse_command_line(words, {}, "anchor")
    assert isinstance(plan, RunSubcommand), plan
    return plan


def pod_spec(recipe: str) -> Manifest:
    return dict(manifests(recipe)[-1]["spec"]["template"]["spec"])


def test_the_administrators_commands_are_valid(tmp_path: Path) -> None:
    keys, issuer = tmp_path / "keys.json", FakeIssuer()
    keys.write_text(json.dumps(issuer.key_set))
    lines = re.findall(r"(?m)^admin ([^>\n]+)", "\n".join(BLOCKS.values()).replace("\\\n", ""))
    assert lines
    for line in lines:
        parsed(shlex.split(line.replace("$url", issuer.url).replace(KEYS, str(keys))))


@pytest.mark.parametrize(("recipe", "field"), [("exec", "containers"), ("sync", "initContainers")])
def test_a_recipe_names_only_variables_and_objects_that_exist(recipe: str, field: str) -> None:
    (container,) = pod_spec(recipe)[field]
    assert not unknown_variables({each["name"]: each["value"] for each in container["env"]})
    secrets = re.findall(r"create secret generic (\S+)", BLOCKS["prepare"])
    assert not reference_errors(manifests(recipe), secrets)


@pytest.mark.parametrize(("recipe", "field"), [("exec", "containers"), ("sync", "initContainers")])
def test_the_projected_volume_has_the_files_of_each_recipe(recipe: str, field: str) -> None:
    spec = with_service_account(recipe)[-1]["spec"]["template"]["spec"]
    (volume,) = (each for each in spec["volumes"] if each["name"] == "anchor")
    config_map, projection = volume["projected"]["sources"]
    token = projection["serviceAccountToken"]
    variables = {each["name"]: each["value"] for each in spec[field][0]["env"]}
    assert variables["ANCHOR_TOKEN_FILE"] == f"/anchor/{token['path']}"
    assert f"--audience {token['audience']} " in BLOCKS["issuer"]
    assert f"configmap {config_map['configMap']['name']} --from-file=ca.crt" in BLOCKS["account"]
    assert f":default:{spec['serviceAccountName']} " in BLOCKS["account"]


def test_the_probe_and_the_grace_period_outlast_those_of_exec() -> None:
    spec = pod_spec("exec")
    (container,) = spec["containers"]
    plan = parsed(container["command"][1:])
    grace, uptime = plan.seconds("grace"), plan.seconds("min-uptime")
    assert grace
    assert uptime
    probe = container["livenessProbe"]
    shortest_outage = probe["periodSeconds"] * (probe["failureThreshold"] - 1)
    assert shortest_outage > 2 * grace + uptime + STARTUP_SECONDS + CHECK_TIMEOUT_SECONDS
    sleep = container["lifecycle"]["preStop"]["sleep"]["seconds"]
    assert spec["terminationGracePeriodSeconds"] > sleep + grace


@pytest.mark.parametrize("recipe", ["sync", "signal"])
def test_the_application_waits_for_the_file_of_a_valid_sidecar(recipe: str) -> None:
    (sidecar,) = pod_spec(recipe)["initContainers"]
    path = parsed(sidecar["args"]).options["to"]
    assert sidecar["restartPolicy"] == "Always"
    assert path in sidecar["startupProbe"]["exec"]["command"][-1]
    compile(manifests(recipe)[0]["data"]["reload.py"], "reload.py", "exec")
