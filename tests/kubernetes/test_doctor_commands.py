"""The ``helm upgrade`` commands that ``doctor`` prints in a pod, applied to the chart."""

from __future__ import annotations

import shlex
from types import SimpleNamespace
from typing import Any, cast

import pytest

from anchor.cli.parse.actions import RunNode
from anchor.cli.parse.launch import describe_launch
from anchor.cli.parse.parser import parse_command_line
from anchor.diagnostics.deployments import Pod
from tests.kubernetes.cluster import Kubernetes
from tests.kubernetes.rendering import Manifest
from tests.kubernetes.specification import expand

pytestmark = pytest.mark.extended


def pod(witness: str = "") -> Pod:
    launch = {"program": ["anchor"], "options": {"witness": witness} if witness else {}}
    documents = {"anchor-0": {"directory": "/data/anchor", "launch": launch}}
    statuses = {"anchor-0": {"version": "1.10"}}
    cluster = SimpleNamespace(documents=documents, statuses=statuses, voters=["anchor-0"])
    return Pod(cast("Any", cluster), "anchor-0")


def upgraded(kubernetes: Kubernetes, *commands: str, **values: Any) -> Manifest:
    """Return the StatefulSet's spec after the commands, for a release that had these values."""
    kubernetes.install("--no-hooks", wait=False, **values)
    for command in commands:
        options = shlex.split(command[command.index("--reuse-values") :])
        kubernetes.upgrade("--no-hooks", *options, wait=False)
    return dict(kubernetes.get("statefulset/anchor")["spec"])


def test_every_form_of_command_reaches_the_node(kubernetes: Kubernetes) -> None:
    changes: dict[str, str | bool] = {
        "witness": r"/witness/a,b\c d=e",
        "election-timeout": "1500ms",
        "quota-bytes": "4GiB",
        "snapshot-rate": "0",
        "stay-at-protocol": "7",
        "backup-continuous": True,
    }
    own = pod("/witness/anchor.default")
    spec = upgraded(
        kubernetes,
        own.restart(changes),
        own.upgrade("anchor-1"),
        own.add_voter("anchor-2"),
        replicas=1,
        witness={"volume": {"persistentVolumeClaim": {"claimName": "shared"}}},
        settings={"backup-to": "/backups"},
    )
    (container,) = spec["template"]["spec"]["containers"]
    assert (spec["replicas"], container["image"]) == (3, "anchor:1.10")
    variables = {"POD_NAME": "anchor-0", "POD_NAMESPACE": "default"}
    arguments = [expand(word, variables) for word in container["args"]]
    environ = {each["name"]: each["value"] for each in container["env"] if "value" in each}
    plan = parse_command_line(arguments, environ, "anchor")
    assert isinstance(plan, RunNode)
    settings = cast("Manifest", describe_launch(plan, "anchor", {})["settings"])
    assert {name: settings[name] for name in changes} == changes


@pytest.mark.parametrize(
    ("own", "wanted", "is_enough"),
    [
        ("s3://bucket/a", "s3://bucket/b", True),
        ("https://a:8001/key", "https://b:8001/key", True),
        ("/witness/a", "s3://bucket/a", False),  # the chart refuses it with witness.volume
        ("/witness/a", "/data/a", False),
        ("s3://bucket/a", "/witness/a", False),
        ("s3://bucket/a", "https://a:8001/key", False),  # the Secret has no token to mount
        ("https://a:8001/key", "http://a:8001/key", False),  # a token needs TLS
    ],
)
def test_another_kind_of_witness_needs_the_manual(
    own: str, wanted: str, *, is_enough: bool
) -> None:
    command = pod(own).restart({"witness": wanted})
    assert command.endswith(f"witness.location={wanted}" if is_enough else "help kubernetes")
