"""Runs Helm installs and upgrades, and records what Helm applies and in which order.

Helm runs in a subprocess (see :mod:`.rendering`) and connects only to a local :class:`.ApiServer`.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.kubernetes.rendering import CHART, NAME, NAMESPACE, ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path


class Step(NamedTuple):
    """The result of one install or upgrade."""

    error_message: str  # Helm's error message, or ""
    applied: list[str]  # kind and name of each applied object, in order
    objects: dict[str, Any]  # the cluster's objects afterwards
    notes: str


def release_all(
    steps: Sequence[Mapping[str, object]], home: Path, failing: Sequence[int] = ()
) -> list[Step]:
    """Install the chart with the first values, then upgrade it with each of the others.

    Jobs fail in the steps whose indexes are in ``failing``. Helm may write to ``home``.
    """
    result = subprocess.run(
        [sys.executable, "-m", __name__],
        input=json.dumps([steps, failing]),
        env={"PATH": os.environ["PATH"], "HOME": str(home)},
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return [Step(*step) for step in json.loads(result.stdout)]


def _release(steps: list[dict[str, object]], failing: list[int]) -> list[Step]:
    import helm_python  # noqa: PLC0415 - only the subprocess loads Helm

    from tests.kubernetes.api_server import ApiServer  # noqa: PLC0415

    done = []
    with (
        ApiServer() as server,
        helm_python.Config(
            kubeconfig_content=server.kubeconfig, namespace=NAMESPACE, storage_driver="memory"
        ) as helm,
    ):
        for number, values in enumerate(steps):
            server.applied = []
            server.fail_jobs = number in failing
            error_message, notes = "", ""
            try:
                act = helm.upgrade if number else helm.install
                notes = act(CHART, NAME, values, wait="hookOnly", timeout=30).get("notes", "")
            except helm_python.HelmError as error:
                error_message = str(error)
            objects = json.loads(json.dumps(server.objects))
            done.append(Step(error_message, server.applied, objects, notes))
    return done


if __name__ == "__main__":
    json.dump(_release(*json.load(sys.stdin)), sys.stdout)
