"""A fake gRPC server, and a channel to it."""

from __future__ import annotations

from collections.abc import Iterator

import grpc
import pytest

from tests.support.api.serving import serving
from tests.support.etcd.grpc.calls import connected
from tests.support.etcd.grpc.fake_server import FakeGrpcServer


@pytest.fixture(scope="module")
def server() -> Iterator[FakeGrpcServer]:
    """Yield a server for the tests that do not stop it."""
    with serving(kind=FakeGrpcServer) as running:
        assert isinstance(running, FakeGrpcServer)
        yield running


@pytest.fixture
def channel(server: FakeGrpcServer) -> Iterator[grpc.Channel]:
    """Yield a channel with its own connection."""
    with connected(server) as connection:
        yield connection
