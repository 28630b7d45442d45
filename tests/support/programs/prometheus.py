"""Fetches Prometheus, and ``promtool``, which validates metrics, alert rules and queries."""

from __future__ import annotations

import json
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

from tests.support.programs.debian import require_packages
from tests.support.waiting import READY_SECONDS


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
        with urlopen(url, timeout=READY_SECONDS) as response:
            return json.load(response)["data"]["result"]
    except HTTPError as error:
        error.close()
    except OSError:
        pass
    return []
