"""Short constructors for JSON schemas and for the parts of an OpenAPI operation."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

Json = dict[str, Any]

JSON, NDJSON = "application/json", "application/x-ndjson"
BINARY, EVENT_STREAM = "application/octet-stream", "text/event-stream"


def _schema(kind: str, description: str, keywords: Mapping[str, object]) -> Json:
    return {"type": kind, **({"description": description} if description else {}), **keywords}


def text(description: str = "", **keywords: object) -> Json:
    """Return the schema of a string."""
    return _schema("string", description, keywords)


def choice(description: str, *values: str, **keywords: object) -> Json:
    """Return the schema of a string that is one of these values."""
    return text(description, enum=[*values], **keywords)


def timestamp(description: str = "") -> Json:
    """Return the schema of an RFC 3339 time."""
    return text(description, format="date-time")


def count(description: str = "", **keywords: object) -> Json:
    """Return the schema of an integer that is not negative and may need 64 bits."""
    return _schema("integer", description, {"format": "int64", "minimum": 0, **keywords})


def number(description: str = "", **keywords: object) -> Json:
    """Return the schema of any number."""
    return _schema("number", description, keywords)


def flag(description: str = "", **keywords: object) -> Json:
    """Return the schema of a boolean."""
    return _schema("boolean", description, keywords)


def array(items: Json, description: str = "", **keywords: object) -> Json:
    """Return the schema of a list."""
    return _schema("array", description, {"items": items, **keywords})


def record(fields: Mapping[str, Json], description: str = "", **keywords: object) -> Json:
    """Return the schema of an object. A ``?`` after a field's name makes it optional.

    Other fields are allowed, because later versions add fields to responses.
    """
    required = [name for name in fields if not name.endswith("?")]
    properties = {name.removesuffix("?"): schema for name, schema in fields.items()}
    keywords = {
        "properties": properties,
        **({"required": required} if required else {}),
        **keywords,
    }
    return _schema("object", description, keywords)


def strict(fields: Mapping[str, Json], description: str = "", **keywords: object) -> Json:
    """Like ``record``, for an object in a request, in which unknown fields are rejected."""
    return record(fields, description, additionalProperties=False, **keywords)


def nullable(schema: Json) -> Json:
    """Return the schema that also allows null."""
    if "type" not in schema:
        return {"anyOf": [schema, {"type": "null"}]}
    values = {"enum": [*schema["enum"], None]} if "enum" in schema else {}
    return {**schema, "type": [schema["type"], "null"], **values}


def ref(name: str) -> Json:
    """Return a reference to a schema in some area's ``SCHEMAS``."""
    return {"$ref": f"#/components/schemas/{name}"}


def parameter(location: str, name: str, schema: Json, example: object = None) -> Json:
    """Return a parameter with the schema's description. A ``?`` marks an optional name."""
    rest = dict(schema)
    return {
        "name": name.removesuffix("?"),
        "in": location,
        "description": rest.pop("description"),
        "required": not name.endswith("?"),
        "schema": rest,
        **({} if example is None else {"example": example}),
    }


def query(name: str, schema: Json, example: object = None) -> Json:
    """Return an optional query parameter."""
    return parameter("query", f"{name}?", schema, example)


def header(name: str, schema: Json, example: object = None) -> Json:
    """Return an optional request header."""
    return parameter("header", f"{name}?", schema, example)


def content(schema: Json, example: object = None, media_type: str = JSON) -> Json:
    """Return one representation of a body. Combine several with ``|``."""
    return {media_type: {"schema": schema, **({} if example is None else {"example": example})}}


def body(representations: Json, *, required: bool = True) -> Json:
    """Return a request body."""
    return {"required": required, "content": representations}


def response(description: str, representations: Json, *headers: str) -> Json:
    """Return a response. ``headers`` are names in ``common.HEADERS``."""
    references = {name: {"$ref": f"#/components/headers/{name}"} for name in headers}
    parts = {"description": description, "headers": references, "content": representations}
    return {name: part for name, part in parts.items() if part}


def done(description: str, *headers: str) -> Json:
    """Return a response whose body is ``OK``."""
    return response(description, content(text(), "OK", "text/plain"), *headers)


def problem(description: str, *headers: str) -> Json:
    """Return an error response."""
    return response(
        description, content(ref("Problem"), None, "application/problem+json"), *headers
    )


def operation(
    name: str,
    explanation: str,
    responses: Mapping[int, Json],
    parameters: Sequence[Json] = (),
    request_body: Json | None = None,
) -> Json:
    """Return an operation. The explanation's first sentence becomes its summary."""
    summary, _, description = explanation.partition(". ")
    parts = {
        "operationId": name,
        "summary": summary.removesuffix("."),
        "description": description,
        "parameters": [*parameters],
        "requestBody": request_body,
        "responses": {str(status): responses[status] for status in responses},
    }
    return {key: part for key, part in parts.items() if part}
