"""One control plane for each test process, and one namespace for each test."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing

import pytest

from tests.kubernetes.cluster import Kubernetes
from tests.kubernetes.control_plane import ControlPlane


@pytest.fixture(scope="package")
def control_plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    if os.geteuid() or not all(map(shutil.which, ("ip", "nsenter", "setpriv"))):
        pytest.skip("needs root, iproute2 and util-linux")
    directory = tmp_path_factory.mktemp("kubernetes")
    with ExitStack() as cleanup:
        for large in ("volumes", "default.etcd"):
            cleanup.callback(shutil.rmtree, directory / large, ignore_errors=True)
        yield ControlPlane(directory, cleanup)


@pytest.fixture
def kubernetes(control_plane: ControlPlane) -> Iterator[Kubernetes]:
    """A new namespace. The test can reach only the cluster's network."""
    with control_plane.entered(), closing(Kubernetes(control_plane)) as namespace:
        yield namespace
