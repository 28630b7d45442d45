"""The OpenAPI document is valid, and describes exactly the routes that the application has."""

from __future__ import annotations

import re

import pytest

from tests.api.auth.support import routes
from tests.api.openapi.contract import operations, served_document, validate
from tests.support.api.secured_app import SecuredApp

NOT_NATIVE = re.compile(r"/(v2|v3|v3beta|ui)(/.*)?")  # etcd's APIs and the console's files
HINT = "describe it in anchor/api/openapi"


def test_every_route_and_method_is_described(store):
    served = {
        (route, method.lower())
        for route, methods in routes(SecuredApp(store)).items()
        for method in methods
        if not NOT_NATIVE.fullmatch(route)
    }
    described = {(route, method) for route, method, _ in operations(served_document())}
    implied = {(route, "head") for route, method in described if method == "get"}
    assert served == described | implied, HINT


def test_every_query_parameter_is_described(store):
    """The error for an unknown parameter lists those that the route takes."""
    app, compared = SecuredApp(store), 0
    for route, method, operation in operations(served_document()):
        if method == "head":
            continue
        target = re.sub(r"{\w+}", "a", route) + "?unknown=1"
        text = app.request("admin", method.upper(), target).content.decode(errors="replace")
        if found := re.search(r"no parameter 'unknown'; there are ([a-z_, ]*)", text):
            parameters = operation.get("parameters", ())
            described = {each["name"] for each in parameters if each["in"] == "query"}
            assert described == set(re.findall(r"\w+", found[1])), f"{method} {route}: {HINT}"
            compared += 1
    assert compared > 10


@pytest.mark.system
def test_anyone_can_read_the_document_and_it_is_valid(store):
    from openapi_spec_validator import OpenAPIV31SpecValidator  # noqa: PLC0415 - slow

    response = SecuredApp(store).request(None, "GET", "/openapi.json")
    assert response.json == served_document()
    OpenAPIV31SpecValidator(response.json).validate()


@pytest.mark.parametrize("target", ["/watch?since=", "/kv/a?revision=", "/kv?revision="])
def test_a_revision_beyond_int64_is_rejected(store, target):
    assert SecuredApp(store).request("admin", "HEAD", f"{target}{2**63}").status_code == 400


def test_every_schema_is_used():
    document = served_document()
    used = set(re.findall(r"#/components/(\w+)/([\w-]+)", str(document)))
    components = document["components"]
    kinds = ("schemas", "headers", "responses")
    assert used == {(kind, name) for kind in kinds for name in components[kind]}


@pytest.mark.system
def test_every_example_matches_its_schema():
    document = served_document()
    examples = [each for each in objects_in(document["paths"]) if "example" in each]
    assert len(examples) > 50
    for each in examples:
        validate(each["example"], each["schema"])


@pytest.mark.system
@pytest.mark.parametrize("change", [{"surprise": 1}, {"term": "3"}])
def test_the_tests_notice_a_field_that_is_not_described(change):
    leader = {"leader_id": "a", "http_address": "", "term": 3}
    validate(leader, {"$ref": "#/components/schemas/Leader"})
    with pytest.raises(ValueError, match=r"surprise|integer"):
        validate(leader | change, {"$ref": "#/components/schemas/Leader"})


def objects_in(value):
    """Yield the objects at any depth, except in conditional schemas, which generators ignore."""
    if isinstance(value, dict):
        yield value
        value = [] if value.get("if") == {"type": "object"} else [*value.values()]
    for each in value if isinstance(value, list) else ():
        yield from objects_in(each)


def test_a_generator_can_name_every_field():
    fields = {name for each in objects_in(served_document()) for name in each.get("properties", ())}
    assert [name for name in fields if not name.isidentifier()] == []


def test_no_schema_has_the_name_of_a_generated_helper():
    """For a schema ``Member``, Go's client declares ``NewMember`` and ``NullableMember``."""
    schemas = served_document()["components"]["schemas"]
    assert [name for name in schemas if re.match(r"(New|Nullable)[A-Z]", name)] == []


def test_no_union_makes_a_generated_client_drop_fields():
    for schema in objects_in(served_document()):
        for alternative in schema.get("oneOf", []) + schema.get("anyOf", []):
            assert "properties" not in schema, "Go's constructor would omit the required fields"
            assert not alternative.get("additionalProperties"), "TypeScript would send an empty map"
            assert "items" not in alternative, "Java's client would not compile"


def test_a_response_that_offers_json_lists_it_first():
    """Go's client requests JSON if it is offered, but decodes the first representation."""
    for route, _, operation in operations(served_document()):
        for response in operation["responses"].values():
            assert "application/json" not in [*response.get("content", ())][1:], route


@pytest.mark.parametrize(
    ("number", "status"), [("1.0", 200), ("1.5", 400), (f"{2**53 + 1}.0", 400)]
)
def test_an_integer_may_have_a_zero_fraction_if_that_is_exact(store, number, status):
    body = f'{{"if": [{{"key": "a", "version": {number}}}]}}'
    assert SecuredApp(store).request("admin", "POST", "/txn", body).status_code == status
