"""Gets the findings from the node that sees most of the cluster, or explains why none responds."""

from __future__ import annotations

import shlex
import sys
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from anchor.cli.diagnostics.routes import fetch_from
from anchor.cli.parse.actions import DEFAULT_ENDPOINTS
from anchor.cli.parse.launch import command_for
from anchor.client import ClientError, Refused, Unreachable
from anchor.client.core.responses import UPGRADING, json_object

if TYPE_CHECKING:
    from anchor.client import Client

Document = dict[str, Any]

_SECOND_OPINION_SECONDS = 10.0  # more than a node needs for all checks


def consult(client: Client, endpoints: tuple[str, ...], *, with_reports: bool) -> Document:
    """Return a document like that of ``GET /doctor``. Raises ClientError if access is denied."""
    path = "/doctor?reports=true" if with_reports else "/doctor"
    try:
        document = client.administer("GET", path)
    except Unreachable as error:
        return _unreachable(endpoints, str(error))
    except Refused as error:
        if error.code != UPGRADING:
            raise
        return _ask_others(client, path, _other_addresses(client)) or _too_old()
    if _has_quorum(document) or len(client.endpoints) == 1:
        return document
    # That node may be the one that is cut off.
    others = _ask_others(client, path, list(client.endpoints))
    return others if others is not None and _has_quorum(others) else document


def _has_quorum(document: Document) -> bool:
    findings = document["findings"]
    return not any(each["check"] == "quorum" and each["result"] == "fail" for each in findings)


def _ask_others(client: Client, path: str, endpoints: list[str]) -> Document | None:
    """Return the first document with a quorum, or else any."""
    document = None
    for endpoint in endpoints:
        with suppress(ClientError):
            seconds = min(client.timeout, _SECOND_OPINION_SECONDS)
            document = json_object(fetch_from(client, endpoint, path, seconds))
            if _has_quorum(document):
                break
    return document


def _other_addresses(client: Client) -> list[str]:
    peers = client.status().get("peers", ())
    return [peer["http_address"] for peer in peers if peer["connected"] and peer["http_address"]]


def _too_old() -> Document:
    return _failure(
        "versions",
        "every node that responds runs an older version, which has no checks",
        "Upgrade at least one node. To see the steps, run",
        "help upgrading",
    )


def _unreachable(endpoints: tuple[str, ...], reason: str) -> Document:
    message = f"no node responds: {reason}"
    if "expired" in reason:
        advice = "Renew the certificate, and copy it to its host. If it is from 'secure new', run"
        return _failure("certificates", message, advice, "secure renew ./secure")
    if "certificate" in reason:
        advice = "Set CA to the file with the certificate of the cluster's CA"
        command = f'doctor --endpoints {shlex.quote(",".join(endpoints))} --ca "${{CA:?}}"'
        return _failure("connection", message, advice, command)
    subject = "the nodes' client addresses, such as host1:8001,host2:8001"
    advice = f"Start the nodes, or set ENDPOINTS to {subject}"
    if endpoints != DEFAULT_ENDPOINTS:
        advice = (
            f"Start the nodes, check their --host and the firewall, or set ENDPOINTS to {subject}"
        )
    return _failure("connection", message, advice, 'doctor --endpoints "${ENDPOINTS:?}"')


def _failure(check: str, message: str, advice: str, subcommand: str) -> Document:
    command = f"{shlex.join(command_for(sys.argv[0]))} {subcommand}"
    finding = {"check": check, "result": "fail", "members": [], "message": message}
    findings = [finding | {"advice": advice, "command": command}]
    return {"result": "fail", "node_id": None, "missing": [], "findings": findings}
