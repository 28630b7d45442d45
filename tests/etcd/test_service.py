"""The service object and the method table."""

from __future__ import annotations

from anchor.etcd import election_pb2, etcd_pb2, health_pb2, lock_pb2
from anchor.etcd.methods import METHODS, Service
from anchor.node.node import Node
from tests.support.api.users import plain_service


def test_service_implements_every_method(node: Node) -> None:
    service: Service = plain_service(node.store)
    assert all(callable(getattr(service, call.name)) for call in METHODS.values())


def test_method_table_matches_the_proto_definition() -> None:
    defined = {
        f"/{service.full_name}/{call.name}": (call.input_type.name, call.server_streaming)
        for module in (etcd_pb2, lock_pb2, election_pb2, health_pb2)
        for service in module.DESCRIPTOR.services_by_name.values()
        for call in service.methods
    }
    assert defined == {
        path: (call.request_type.DESCRIPTOR.name, call.is_streaming)
        for path, call in METHODS.items()
    }
