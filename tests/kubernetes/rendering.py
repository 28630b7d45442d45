"""Renders ``examples/helm`` with Helm's library, without the Helm CLI or a cluster.

The library runs in a subprocess, because its runtime's threads and signal handlers would disturb
the test process. Loading it takes a second and rendering a few milliseconds, so :func:`releases`
renders many cases at once.

From a shell, pass JSON such as ``[{"values": {"replicas": 5}}]`` on standard input::

    python -m tests.kubernetes.rendering
"""

from __future__ import annotations

import json
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

ROOT = Path(__file__).parents[2]
CHART = ROOT / "examples" / "helm"
NAME, NAMESPACE = "anchor", "default"

Manifest = dict[str, Any]


class RenderError(Exception):
    """Helm rejected the values. The message is Helm's."""


class Release(NamedTuple):
    """What ``helm install`` or ``helm upgrade`` would apply and print."""

    manifests: list[Manifest]
    notes: str
    texts: dict[str, str]  # the rendered text, by template name


def render(**values: object) -> list[Manifest]:
    """Return all manifests for these values, including hooks, or raise RenderError.

    Values are as in ``values.yaml``: ``render(replicas=5, image={"tag": "1.0"})``. For an upgrade,
    pass the previous member count as ``replicasBefore``; without it no membership job is rendered.
    """
    return release(values).manifests


def release(values: Mapping[str, object], name: str = NAME, namespace: str = NAMESPACE) -> Release:
    """Render one release, including its notes."""
    requests = {"values": values, "name": name, "namespace": namespace}
    (result,) = _render_in_subprocess(json.dumps([requests], sort_keys=True))
    return _read(result)


def releases(cases: Mapping[str, Mapping[str, object]]) -> dict[str, Release]:
    """Render several named sets of values."""
    results = _render_in_subprocess(
        json.dumps([{"values": values} for values in cases.values()], sort_keys=True)
    )
    return dict(zip(cases, map(_read, results), strict=True))


def render_errors(cases: Sequence[Mapping[str, object]]) -> list[str]:
    """Return Helm's error for each set of values, or "" if it accepts them."""
    requests = [{"values": values} for values in cases]
    return [
        result.get("refused", "")
        for result in _render_in_subprocess(json.dumps(requests, sort_keys=True))
    ]


@cache
def _render_in_subprocess(requests: str) -> list[dict[str, str]]:
    command = [sys.executable, "-m", __name__]
    process = subprocess.run(
        command, input=requests, cwd=ROOT, capture_output=True, text=True, check=True
    )
    results: list[dict[str, str]] = json.loads(process.stdout)
    return results


def _read(result: dict[str, str]) -> Release:
    import yaml  # noqa: PLC0415 - the rendering subprocess does not need it

    if "refused" in result:
        raise RenderError(result["refused"])
    texts = {Path(path).stem: text.strip() for path, text in sorted(result.items()) if text.strip()}
    notes = texts.pop("NOTES")
    manifests = [each for text in texts.values() for each in yaml.safe_load_all(text) if each]
    return Release(manifests, notes, texts)


def _render_all(requests: list[dict[str, Any]]) -> list[dict[str, str]]:
    import helm_python  # noqa: PLC0415 - see above

    with helm_python.Chart.load(CHART) as chart:
        results = []
        for each in requests:
            name, namespace = each.get("name", NAME), each.get("namespace", NAMESPACE)
            try:
                chart.validate_schema(each["values"])
                results.append(chart.render(each["values"], name=name, namespace=namespace))
            except (helm_python.HelmRenderError, helm_python.HelmValuesError) as error:
                results.append({"refused": str(error)})
        return results


if __name__ == "__main__":
    json.dump(_render_all(json.load(sys.stdin)), sys.stdout)
