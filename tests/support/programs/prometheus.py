"""Fetches Prometheus, and ``promtool``, which validates metrics, alert rules and queries."""

from __future__ import annotations

import json
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.programs.debian import require_packages


def prometheus() -> str:
    """Return the path of the server."""
    return str(require_packages("trixie", "prometheus") / "usr/bin/prometheus")


def promtool() -> str:
    """Return the path of the program."""
    return str(require_packages("trixie", "promtool") / "usr/bin/promtool")


def find_series(address: str, query: str) -> list[dict]:
    """Return the result of a query, which is empty while the server starts."""
    url = f"http://{address}/api/v1/query?{urlencode({'query': query})}"
    try:
        with urlopen(url, timeout=RESPONSE_SECONDS) as response:
            return json.load(response)["data"]["result"]
    except HTTPError as error:
        error.close()
    except OSError:
        pass  # it does not listen yet
    return []
