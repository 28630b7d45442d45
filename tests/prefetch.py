"""``python -m tests.prefetch``: fetches and compiles the larger programs of the system tests.

``.ci/run`` does this beside the default tier, so that no system test waits for a download. The Go
programs come last, because their builds can use all cores if the default tier ends first. A failure
is left to the test that needs the program.
"""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

import pytest

from tests import minio, seaweedfs
from tests.benchmarks.comparison import client
from tests.console import chromium
from tests.etcd import servers
from tests.etcd.control_plane import kubeadm
from tests.etcd.patroni.programs import Programs
from tests.golang import build_program
from tests.packaging.image import python_slim
from tests.packaging.interpreters import OTHERS, find_python
from tests.soak.heavy.client import SOURCE
from tests.storage.locations.keys import age_program

STEPS = {
    "etcd 3.5": partial(servers.program, "etcd"),
    "etcd 3.4": partial(servers.program, "etcd", "bookworm"),
    "Kubernetes": partial(kubeadm.program, "kubeadm"),
    **{f"Python {each}": partial(find_python, each) for each in OTHERS},
    "Patroni": Programs,
    "SeaweedFS": seaweedfs.program,
    "MinIO": minio.program,
    "age": age_program,
    "Chromium": chromium.unpack,
    "the base image": python_slim,
    "the load generator": client.program,
    "the heavy client": partial(build_program, SOURCE),
    "the Go client": partial(build_program, Path(__file__).parent / "etcd" / "go"),
}


def main() -> None:
    for name, step in STEPS.items():
        started = time.monotonic()
        try:
            step()
        except (Exception, pytest.skip.Exception) as error:  # noqa: BLE001 - see the docstring
            print(f"{name}: not available: {error}", flush=True)
        else:
            print(f"{name}: {time.monotonic() - started:.0f} s", flush=True)


if __name__ == "__main__":
    main()
