"""The disk sizes that the manual and the chart recommend follow the manual's formula."""

import re

import pytest
import yaml

from anchor.settings import Settings
from anchor.storage.disk_space import COMPACTIONS_BYTES, LARGE_RESERVE_BYTES
from tests.support.cli.processes import ROOT

GIB = 1 << 30
RESERVE_BYTES = LARGE_RESERVE_BYTES + COMPACTIONS_BYTES


def text_of(page):
    return " ".join((ROOT / f"anchor/manual/{page}.md").read_text().split())


def needed_gib(data_gib):
    history_bytes = Settings.__dataclass_fields__["history_bytes"].default
    return 2 * int(data_gib) + (3 * history_bytes + RESERVE_BYTES) / GIB


def test_the_formula_has_the_largest_reserve():
    formula = "twice the size of all data, plus three times `--history-bytes`, plus"
    assert f"{formula} {RESERVE_BYTES >> 20} MiB" in text_of("reference-operations")


@pytest.mark.parametrize(
    ("page", "data"), [("deploy", r"(\d+) GiB of data"), ("production", r"--quota-bytes (\d+)GiB")]
)
def test_a_pages_disk_holds_its_data(page, data):
    (disk,) = re.findall(r"(\d+) GiB free", text_of(page))
    assert int(disk) >= max(map(needed_gib, re.findall(data, text_of(page))))


def test_the_charts_volume_holds_the_data_that_its_comments_name():
    values = (ROOT / "examples/helm/values.yaml").read_text()
    sizes = re.findall(r"(\d+) ?GiB", values)
    disk = yaml.safe_load(values)["volume"]["size"].removesuffix("Gi")
    assert int(disk) >= max(map(needed_gib, sizes))
