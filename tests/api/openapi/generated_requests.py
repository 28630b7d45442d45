"""Runs schemathesis against one node, and collects what it finds."""

from __future__ import annotations

import json
import re
from collections import Counter

import jsonschema_rs
import schemathesis
from schemathesis.engine import events, from_schema

from tests.api.openapi.confinement import confined_to
from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.plugins.seeds import SEED

NDJSON = "application/x-ndjson"
PHASES = ("examples", "coverage", "fuzzing", "stateful")
# A request that matches its schemas may get 400 only for these rules, which no schema expresses.
RULES_IN_TEXT = re.compile(
    r"a ttl or a session|excludes .ttl. and|ttl is not a duration|not valid base64"
    r"|X-Sequence|X-Acked|Idempotency-Key is not|X-Message|is neither . nor a list of tags"
    r"|^(at|since|until|from|to)=|the newest revision is|give the earlier point first"
    r"|since requires wait|give one of revision, at and wait|after is not the next of"
    r"|give the prefix of the keys|keep_ttl needs a key|allows no write|nothing to compare"
    r"|another operation (writes|deletes)|no such grant|names no voter|two members have"
    r"|only from an https:// URL|cannot use the (key set|CA)|either the keys or a CA|printable char"
    r"|revocable=true can log out"
)


@schemathesis.serializer(NDJSON)
def _one_line(_context, value):
    return value if isinstance(value, bytes) else json.dumps(value).encode() + b"\n"


def _without_null_fields(value):
    if isinstance(value, dict):
        return {name: _without_null_fields(v) for name, v in value.items() if v is not None}
    return [*map(_without_null_fields, value)] if isinstance(value, list) else value


def _has_only_null_fields_wrong(case):
    """Whether the body has null fields, and fits its schema without them."""
    rest = _without_null_fields(case.body)
    if rest == case.body:
        return False
    schema = case.operation.definition.raw["requestBody"]["content"][case.media_type]["schema"]
    root = {**schema, "components": case.operation.schema.raw_schema["components"]}
    return jsonschema_rs.Draft202012Validator(root, validate_formats=True).is_valid(rest)


def _is_tolerated(case):
    """Whether the node may accept a body that the schemas omit for the sake of generators."""
    is_member_list = case.operation.label == "POST /members" and isinstance(case.body, list)
    return is_member_list or _has_only_null_fields_wrong(case)


class Findings:
    """The failures of a run, and how many responses had each status."""

    def __init__(self):
        self.failures = {}
        self.statuses = Counter()

    def add(self, event):
        if isinstance(event, events.NonFatalError):
            self.failures[event.label, "error"] = event.info.format(show_tracebacks=True)
        elif isinstance(event, events.FatalError):
            raise event.exception
        elif isinstance(event, events.ScenarioFinished):
            recorder = event.recorder
            for case_id, interaction in recorder.interactions.items():
                case = recorder.cases[case_id].value
                if interaction.response is not None:
                    self._add_response(case, interaction)
                for check in recorder.checks.get(case_id, ()):
                    if check.name == "negative_data_rejection" and _is_tolerated(case):
                        continue
                    if info := check.failure_info:
                        failure, text = info.failure, interaction.response.content[:300]
                        report = f"{failure.title}: {failure.message}\n{text}\n{info.code_sample}"
                        self.failures[failure.operation, check.name] = report

    def _add_response(self, case, interaction):
        label, response = case.operation.label, interaction.response
        self.statuses[response.status_code] += 1
        is_valid = case.meta is not None and case.meta.generation.mode.is_positive
        if is_valid and response.status_code == 400 and response.content:
            detail = response.json()["detail"]
            if not RULES_IN_TEXT.search(detail):
                report = f"a valid request was rejected: {detail}\n{case.as_curl_command()}"
                self.failures[label, detail[:30]] = report

    def __str__(self):
        return "\n\n".join(f"{label}: {text}" for (label, _), text in self.failures.items())


def run_schemathesis(node, document, phases, examples, findings):
    """Send generated requests to the node, and add to the findings.

    ``phases`` maps the phases to run to True, or to a function that selects operations by tag.
    """
    origin = f"{'https' if node.tls_context else 'http'}://{node.host}:{node.http_port}"
    settings = {
        "base-url": origin,
        "headers": {"Authorization": f"Bearer {node.token}"} if node.token else {},
        "tls-verify": node.ca,
        "request-timeout": RESPONSE_SECONDS,
        "max-redirects": 0,
        "continue-on-failure": True,
        "seed": SEED,
        "cache": {"enabled": False},
        "suppress-health-check": ["all"],
        "analysis": {"constants": {"enabled": False}},
        "generation": {
            "mode": "all",
            "max-examples": examples,
            "deterministic": not SEED,
            "no-shrink": True,
        },
        "phases": {name: {"enabled": name in phases} for name in PHASES},
        # ``Findings`` does this itself, because it can tell the reasons for a 400 apart.
        "checks": {"positive_data_acceptance": {"enabled": False}},
        "operations": [
            {"include-tag": tag["name"], "phases": {name: {"enabled": False}}}
            for name, selects in phases.items()
            for tag in document["tags"]
            if callable(selects) and not selects(tag["name"])
        ],
    }
    for name in ("examples", "coverage"):  # Values from responses would differ between runs.
        settings["phases"][name]["extra-data-sources"] = {"responses": False}
    settings["phases"]["coverage"]["unexpected-methods"] = ["PATCH", "PUT"]
    schema = schemathesis.openapi.from_dict(
        document, config=schemathesis.Config.from_dict(settings)
    )
    with confined_to(origin):
        for event in from_schema(schema).execute():
            findings.add(event)
