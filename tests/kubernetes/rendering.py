"""Renders ``examples/helm`` with Helm, without a cluster."""

from __future__ import annotations

import json
import os
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from tests.kubernetes.programs import CommandError, helm, run

ROOT = Path(__file__).parents[2]
CHART = ROOT / "examples" / "helm"
NAME, NAMESPACE = "anchor", "default"

Manifest = dict[str, Any]


class Release(NamedTuple):
    """What ``helm install`` would apply and print."""

    manifests: list[Manifest]  # including hooks
    notes: str
    texts: dict[str, str]  # the rendered text, by template name


def render(**values: object) -> list[Manifest]:
    """Return all manifests for these values."""
    return release(values).manifests


def release(values: Mapping[str, object], name: str = NAME, namespace: str = NAMESPACE) -> Release:
    """Render one release, or raise CommandError. ``helm template`` would omit the notes.

    Unless the values have ``secure``, it is false.
    """
    values = {"secure": False, **values}
    flags = "--dry-run=client", "--values=-", "--output=json", f"--namespace={namespace}"
    command = helm(), "install", name, CHART, *flags
    environment = {"KUBECONFIG": os.devnull, "GOGC": "off"}
    result = json.loads(run(*command, stdin=json.dumps(values), environment=environment))
    sources = re.split(r"(?m)^---\n# Source: ", result["manifest"])[1:]
    documents = [source.split("\n", 1) for source in sources]
    documents += [[hook["path"], hook["manifest"]] for hook in result.get("hooks", ())]
    by_template = defaultdict(list)
    for path, text in documents:
        by_template[Path(path).stem].append(text.strip())
    texts = {template: "\n---\n".join(parts) for template, parts in by_template.items()}
    manifests = [yaml.load(text, yaml.CSafeLoader) for _, text in documents]
    return Release(list(filter(None, manifests)), result["info"]["notes"].strip(), texts)


def releases(cases: Mapping[str, Mapping[str, object]]) -> dict[str, Release]:
    """Render several named sets of values."""
    return {name: release(values) for name, values in cases.items()}


def render_errors(cases: Sequence[Mapping[str, object]]) -> list[str]:
    """Return Helm's error for each set of values, or "" if it accepts them."""

    def error_of(values: Mapping[str, object]) -> str:
        try:
            release(values)
        except CommandError as error:
            return str(error)
        return ""

    return list(map(error_of, cases))
