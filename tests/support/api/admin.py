"""Reads a test server's open backups and its metrics."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from prometheus_client.parser import text_string_to_metric_families

if TYPE_CHECKING:
    from tests.support.api.serving import Client

GET = b"GET %s HTTP/1.1\r\nHost: h\r\n\r\n"


def open_backups(client: Client) -> int:
    """Return the number of open backups."""
    body = client.exchange(b"GET /status HTTP/1.1\r\nHost: h\r\n\r\n").body
    count: int = json.loads(body)["open_backups"]
    return count


def scrape(client: Client) -> dict[tuple[str, ...], float]:
    """Return all samples, keyed by name and label values."""
    response = client.exchange(GET % b"/metrics")
    assert response.status == 200
    assert response.headers["content-type"].startswith("text/plain; version=0.0.4")
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(response.body.decode())
        for sample in family.samples
    }
