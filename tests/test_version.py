"""The files that cannot read the version from ``anchor.settings`` agree with it."""

import re

import yaml

from anchor.conventions.protocols import NEWEST_PROTOCOL
from anchor.settings import VERSION
from tests.support.docs.pages import ROOT


def test_the_chart_has_the_version() -> None:
    chart = yaml.safe_load((ROOT / "examples/helm/Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION


def test_the_release_notes_start_with_the_version_and_its_protocol() -> None:
    notes = (ROOT / "anchor/manual/releases.md").read_text()
    headings = re.findall(r"^## (?!Unreleased$)(.*)", notes, re.MULTILINE)
    assert headings[0] == f"{VERSION} (protocol {NEWEST_PROTOCOL})"
