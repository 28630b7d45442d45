"""Generates the schemas of ``/openapi.json`` from the types in ``anchor.documents``.

pydantic converts the types. This module only chooses, among equivalent spellings, the ones from
which OpenAPI Generator makes clients that compile.
"""

import subprocess
import sys
from pathlib import Path

from pydantic import ConfigDict, TypeAdapter
from pydantic.json_schema import GenerateJsonSchema

from anchor.api.openapi.common import count, nullable, ref
from anchor.documents import common, members, status

PATH = Path(__file__).resolve().parents[2] / "anchor/api/openapi/schemas.py"
# Other types are written out where they are used. To name one later renames its generated classes.
NAMED = (
    common.MissingMember,
    *(members.Role, members.Leader, members.Member, members.Members),
    *(status.Status, status.Cluster, status.Witness, status.WitnessViews),
)
_SOURCE = '''\
"""Generated from :mod:`anchor.documents` by ``python -m tests.docs.reference``. Do not edit."""

# ruff: noqa: E501 - a description stays on one line

SCHEMAS: dict[str, dict[str, object]] = {!r}
'''


class _Generator(GenerateJsonSchema):
    def int_schema(self, _schema):
        return count()

    def sort(self, value, _parent_key=None):
        """Keep the order in which the fields are declared."""
        return value


def generate():
    """Return the named schemas."""
    adapter = TypeAdapter(tuple[*NAMED], config=ConfigDict(use_attribute_docstrings=True))
    definitions = adapter.json_schema(schema_generator=_Generator)["$defs"]
    names = [each.__name__ for each in NAMED]

    def respelled(schema):
        schema = {keyword: schema[keyword] for keyword in schema if keyword != "title"}
        if name := schema.pop("$ref", "").rpartition("/")[2]:
            return (ref(name) if name in names else respelled(definitions[name])) | respelled(
                schema
            )
        match [*map(respelled, schema.pop("anyOf", ()))]:
            case [only, {"type": "null"}]:
                return nullable(only) | respelled(schema)
            case [_, *_] as alternatives:
                schema["oneOf"] = alternatives
        for keyword, value in schema.items():
            if keyword == "description":
                schema[keyword] = " ".join(value.replace("``", "`").split())
            elif keyword == "properties":
                schema[keyword] = {field: respelled(each) for field, each in value.items()}
            elif isinstance(value, dict):
                schema[keyword] = respelled(value)
        return schema

    return {name: respelled(definitions[name]) for name in names}


def write():
    """Replace the generated module."""
    PATH.write_text(_SOURCE.format(generate()))
    subprocess.run([sys.executable, "-m", "ruff", "format", "--quiet", PATH], check=True)
