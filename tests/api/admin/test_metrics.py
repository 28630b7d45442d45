"""``/metrics``, parsed as Prometheus parses it."""

from __future__ import annotations

import subprocess

import pytest

from tests.support.api.admin import GET, scrape
from tests.support.api.serving import Client, Server
from tests.support.programs.prometheus import promtool
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_gauges_counters_and_cumulative_histograms_are_exported(client: Client) -> None:
    samples = scrape(client)
    assert samples["anchor_server_term",] == 2
    assert samples["anchor_server_events_total", "disk"] == 0
    name = "anchor_server_apply_duration_seconds"
    buckets = [count for labels, count in samples.items() if labels[0] == f"{name}_bucket"]
    assert buckets == sorted(buckets)
    assert samples[f"{name}_count",] == samples[f"{name}_bucket", "+Inf"] == buckets[-1] > 0
    assert samples[f"{name}_sum",] > 0
    assert samples["process_resident_memory_bytes",] > 1 << 20
    assert samples["process_open_fds",] > 3


def test_responses_are_counted_by_route_and_status(server: Server, client: Client) -> None:
    """Both paths count, and nothing that a client chooses becomes a label."""
    requests = {
        ("/kv/{key}", "200"): b"PUT /kv/a HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\n\r\nx",
        ("/kv/{key}", "404"): GET % b"/kv/made-up",
        ("/kv/{key}", "405"): b"OPTIONS /kv/made-up HTTP/1.1\r\nHost: h\r\n\r\n",
        ("none", "417"): b"PUT /kv/a HTTP/1.1\r\nHost: h\r\nExpect: tea\r\n\r\n",
        ("/sessions/{session}", "400"): b"DELETE /sessions/made-up HTTP/1.1\r\nHost: h\r\n\r\n",
        ("/status", "200"): GET % b"/status",
        ("none", "405"): b"DELETE /status HTTP/1.1\r\nHost: h\r\n\r\n",
        ("none", "404"): GET % b"/made-up",
    }
    before = scrape(client)
    for request in requests.values():
        server.exchange(request)
    after = scrape(client)
    name = "anchor_http_requests_total"
    assert {each: after[name, *each] - before.get((name, *each), 0) for each in requests} == (
        dict.fromkeys(requests, 1)
    )
    assert not [labels for labels in after if any("made-up" in value for value in labels)]


def test_open_connections_and_event_subscribers_are_counted(server: Server, client: Client) -> None:
    names = ("anchor_http_connections", "anchor_http_event_listeners")
    before = scrape(client)
    with server.client() as subscriber:
        since = client.exchange(GET % b"/events").problem["next"]
        subscriber.send(GET % (b"/events?wait=60&since=%d" % since))
        eventually(
            "the counters have risen",
            lambda: all(scrape(client)[name,] == before[name,] + 1 for name in names),
        )


def test_promtool_accepts_the_metrics(client: Client) -> None:
    text = client.exchange(GET % b"/metrics").body
    result = subprocess.run(
        [promtool(), "check", "metrics"], input=text, capture_output=True, check=False
    )
    assert (result.returncode, result.stdout, result.stderr) == (0, b"", b"")
