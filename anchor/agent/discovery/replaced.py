"""Tells the replaced instances from the lost ones, for a tool that has read the keys itself."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING

from anchor.client import internal
from anchor.client.http.responses import parsing
from anchor.client.partial_listing import page_request
from anchor.conventions.instance_states import LOST, REPLACED

if TYPE_CHECKING:
    from anchor.client import Client
    from anchor.conventions.instance_states import InstanceState


def mark_replaced(
    client: Client, prefix: bytes, consistency: str, found: list[InstanceState]
) -> list[InstanceState]:
    """Return the instances with the states that a node finds in the history. Raises ClientError."""
    if all(each.state != LOST for each in found):
        return found
    response = internal.call(client, page_request("/services/states", consistency, prefix=prefix))
    with parsing(response):
        states = {(e["service"], e["id"]): e["state"] for e in json.loads(response.body)}
    return [
        replace(each, state=REPLACED)
        if each.state == LOST and states.get((each.instance.service, each.instance.id)) == REPLACED
        else each
        for each in found
    ]
