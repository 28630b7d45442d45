"""Generates the schemas of ``/openapi.json`` from the types in ``anchor.documents``.

pydantic converts the types. This module only chooses, among equivalent spellings, the ones from
which OpenAPI Generator makes clients that compile.
"""

import subprocess
import sys
from pathlib import Path
from typing import is_typeddict

from pydantic import ConfigDict, TypeAdapter
from pydantic.json_schema import GenerateJsonSchema

from anchor.api.openapi.common import count, nullable, ref
from anchor.documents import common, diagnostics, load, members, status, users

PATH = Path(__file__).resolve().parents[3] / "anchor/api/openapi/schemas.py"
# Other types are written out where they are used. To name one later renames its generated classes.
NAMED = (
    *(common.Encoding, common.MissingMember),
    *(members.Role, members.Leader, members.Member, members.Members),
    *(status.Status, status.Cluster, status.Witness, status.WitnessViews),
    *(diagnostics.Finding, diagnostics.Examination, diagnostics.Applications),
    *(diagnostics.DiskUsage, diagnostics.SlowRequest, diagnostics.SlowRequests),
    *(load.Load, load.KeyLoad, load.PrefixLoad, load.ClientLoad),
    *(users.Grant, users.Permissions, users.User, users.Caller),
)
UNNAMED = users.Users, users.CreatedToken  # responses that their operations write out
_SOURCE = '''\
"""Generated from :mod:`anchor.documents` by ``python -m tests.docs.reference``. Do not edit."""

# ruff: noqa: E501 - a description stays on one line

from typing import Any

SCHEMAS: dict[str, Any] = {!r}
UNNAMED: dict[str, Any] = {!r}
'''


class _Generator(GenerateJsonSchema):
    def int_schema(self, _schema):
        return count()

    def dict_schema(self, schema):
        """Spell ``dict[str, Any]`` without ``additionalProperties``, which would make it a map."""
        return {k: v for k, v in super().dict_schema(schema).items() if v is not True}

    def typed_dict_schema(self, schema):
        """Add the docstrings of inherited fields, which pydantic omits."""
        result = super().typed_dict_schema(schema)
        for base in filter(is_typeddict, schema["cls"].__orig_bases__):
            for name, field in _definitions(base)[base.__name__]["properties"].items():
                if "description" in field:
                    result["properties"][name]["description"] = field["description"]
        return result

    def sort(self, value, _parent_key=None):
        """Keep the order in which the fields are declared."""
        return value


def _definitions(*types):
    adapter = TypeAdapter(tuple[*types], config=ConfigDict(use_attribute_docstrings=True))
    return adapter.json_schema(schema_generator=_Generator)["$defs"]


def generate():
    """Return the schemas of ``NAMED`` and those of ``UNNAMED``, each by its name."""
    definitions = _definitions(*NAMED, *UNNAMED)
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

    return [
        {each.__name__: respelled(definitions[each.__name__]) for each in types}
        for types in (NAMED, UNNAMED)
    ]


def write():
    """Replace the generated module."""
    PATH.write_text(_SOURCE.format(*generate()))
    subprocess.run([sys.executable, "-m", "ruff", "format", "--quiet", PATH], check=True)
