"""``example`` prints its files without a cluster."""

import os
from unittest import mock

import pytest
import yaml

from anchor.cli.commands import dispatch
from anchor.cli.commands.installation.example import FILES
from anchor.cli.parse import parse_command_line
from anchor.security.tokens import PLAINTEXT_PREFIX
from tests.support.docs.pages import ROOT

TOKEN = {"authorization": {"credentials_file": "anchor.token"}}
TLS = {"scheme": "https", "tls_config": {"ca_file": "ca.crt"}} | TOKEN


@pytest.fixture
def example(capsys):
    def run(*words, **variables):
        with mock.patch.dict(os.environ, variables):
            assert dispatch.run(parse_command_line(["example", *words], variables, "anchor")) == 0
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize(("name", "file"), FILES.items())
def test_it_prints_the_file_of_the_repository(example, name, file):
    assert example(name) == (ROOT / "examples" / file).read_text()


@pytest.mark.parametrize(
    ("flags", "variables", "security"),
    [
        ([], {}, {}),
        (["--ca=elsewhere.pem"], {}, TLS),
        ([], {"ANCHOR_TOKEN": "secret"}, TLS),
        ([], {"ANCHOR_TOKEN": f"{PLAINTEXT_PREFIX}secret"}, TOKEN),
        (["--endpoints=https://host1:8001,https://[::1]:8002"], {}, TLS),
        (["--endpoints=http://host1:8001,http://[::1]:8002", "--ca=elsewhere.pem"], {}, {}),
    ],
)
def test_prometheus_connects_as_a_client_would(example, flags, variables, security):
    text = example("prometheus", *flags, ANCHOR_ENDPOINTS="host1:8001,[::1]:8002", **variables)
    targets = [{"targets": ["host1:8001"]}, {"targets": ["[::1]:8002"]}]
    job = {"job_name": "anchor", "scrape_interval": "5s", "static_configs": targets}
    assert yaml.safe_load(text)["scrape_configs"] == [job | security]
    assert "secret" not in text


def test_nodes_behind_one_proxy_are_separate_instances(example):
    text = example("prometheus", "--endpoints=https://proxy/node1,https://proxy/node2")
    (job,) = yaml.safe_load(text)["scrape_configs"]
    assert [each["labels"] for each in job["static_configs"]] == [
        {"instance": f"proxy:443/{node}", "__metrics_path__": f"/{node}/metrics"}
        for node in ("node1", "node2")
    ]


def test_an_unknown_name_lists_the_known_ones():
    errors = parse_command_line(["example", "alerts.yml"], {}, "anchor")
    assert errors.lines == (
        "example: alerts.yml: must be one of alerts, prometheus, grafana, upgrade",
    )
