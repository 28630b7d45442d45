"""The OpenAPI document, made strict so that a response cannot have anything that it omits."""

from __future__ import annotations

from functools import cache

from falcon.testing import TestClient

from anchor.api.app import create_app
from tests.support.api.stores import running_store
from tests.support.api.users import as_plain_node


@cache
def served_document():
    """Return the document of a node without ``--secure``. It must not be modified."""
    with running_store() as store:
        client = TestClient(create_app(as_plain_node(store)))
        return client.simulate_get("/openapi.json", headers={"Host": "h"}).json


def tightened(value):
    """Return a copy without ``default`` responses, in which objects have no other fields."""
    if isinstance(value, list):
        return [*map(tightened, value)]
    if not isinstance(value, dict):
        return value
    copy = {name: tightened(each) for name, each in value.items()}
    if "operationId" in copy and "responses" in copy:
        del copy["responses"]["default"]
    if copy.get("type") in ("object", ["object", "null"]) and "properties" in copy:
        copy.setdefault("additionalProperties", False)
    return copy


def operations(document):
    """Yield the route, the method and the description of every operation."""
    for route, methods in document["paths"].items():
        for method, operation in methods.items():
            yield route, method, operation


@cache
def _components():
    return tightened(served_document()["components"])


def validate(instance, schema):
    """Raise ValueError unless the instance matches a schema of the document."""
    import jsonschema_rs  # noqa: PLC0415 - only these tests need it

    root = {**tightened(schema), "components": _components()}
    jsonschema_rs.Draft202012Validator(root, validate_formats=True).validate(instance)
