"""One browser and two clusters for all tests of the console.

A test uses its own key prefix and user names, and leaves the clusters healthy.
"""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.console.clusters import cluster_with_tokens
from tests.support.cluster.processes import running_cluster
from tests.support.console.chromium import running_browser, unpack
from tests.support.console.tabs import Tabs
from tests.support.programs.debian import NotFoundError


@pytest.fixture(scope="package")
def browser():
    try:
        unpack()
    except NotFoundError as error:
        pytest.skip(str(error))
    with running_browser() as running:
        yield running


@pytest.fixture
def tabs(browser):
    with closing(Tabs(browser)) as opened:
        yield opened


@pytest.fixture(scope="package")
def cluster(tmp_path_factory):
    """Three nodes without TLS, which the browser reaches over HTTP/1.1."""
    with running_cluster(tmp_path_factory.mktemp("console"), 3) as running:
        yield running


@pytest.fixture(scope="package")
def secure_cluster(tmp_path_factory):
    """Three nodes with ``--secure``, which the browser reaches over HTTP/2."""
    directory = tmp_path_factory.mktemp("secure-console")
    with pytest.MonkeyPatch.context() as patch:
        # "secure new" makes its credentials the default of clients, which other tests must not get.
        patch.setenv("XDG_CONFIG_HOME", str(directory))
        with cluster_with_tokens(directory, 3) as running:
            patch.undo()
            yield running
