"""CI runs a bounded number of releases, but still opens data in each of their formats."""

import re
import subprocess
import sys
from collections import defaultdict

import pytest

from tests.support.released.running import require_sources
from tests.support.released.versions import RELEASED, ROOT, SINCE_PROTOCOL_5

pytestmark = pytest.mark.system

DATA = "test_data_directories_and_a_backup_of_a_release_open_with_identical_contents"
ARCHIVE = "test_a_full_stop_keeps_the_witness_and_leaves_no_gap_in_the_archive"


def collect(tier):
    """Return the releases that a tier runs, by the name of the test."""
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", f"--tier={tier}"]
    output = subprocess.run(
        [*command, "tests/released"], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout
    releases = defaultdict(list)
    for test, case in re.findall(r"::(\w+)\[(.+)\]$", output, re.MULTILINE):
        releases[test] += [each for each in RELEASED if each.version == case]
    return releases


@pytest.fixture(scope="module")
def in_ci():
    return collect("system")


def formats_of(releases, constant, path):
    """Return the values that a constant has in the sources of these releases."""
    commits = [each.commit for each in releases]
    command = ["git", "grep", "-hoE", f"^{constant} = [0-9]+", *commits, "--", path]
    return set(subprocess.check_output(command, cwd=ROOT, text=True).splitlines())


def test_ci_runs_the_oldest_and_the_newest_two_and_the_extended_tier_the_rest(in_ci):
    extended = collect("extended")
    for test, releases in (
        ("test_a_directory_of_released_backups_is_restored", RELEASED),
        ("test_large_values_of_both_formats_survive_backups_and_recovery", SINCE_PROTOCOL_5),
    ):
        assert in_ci[test] == [releases[0], *releases[-2:]]
        assert extended[test] == [*releases[1:-2]]


def test_ci_compares_programs_with_the_last_release(in_ci):
    for test in (
        "test_the_released_interface_is_unchanged",
        "test_responses_match_the_release",
        "test_routes_and_subcommands_respond_as_released",
        "test_etcd_requests_get_the_released_responses",
        "test_rolling_upgrade_and_downgrade_under_load",
        "test_members_change_during_an_upgrade_and_a_downgrade",
        "test_a_schedule_that_both_versions_share_runs_no_time_twice",
    ):
        assert in_ci[test] == [RELEASED[-1]]


@pytest.mark.parametrize(
    ("test", "constant", "path"),
    [
        pytest.param(DATA, "DIRECTORY_FORMAT", "anchor/*/stable.py", id="directories"),
        pytest.param(DATA, "BACKUP_FORMAT", "anchor/*_format.py", id="backups"),
        pytest.param(ARCHIVE, "SEGMENT_FORMAT", "anchor/*/segments.py", id="archives"),
        pytest.param(ARCHIVE, "FORMAT_VERSION", "anchor/*/witness/record.py", id="witness"),
    ],
)
def test_ci_opens_each_format_that_a_release_has_stored(in_ci, test, constant, path):
    require_sources(RELEASED[0])
    assert in_ci[test]
    assert formats_of(RELEASED[-1:], constant, path), "the constant has moved"
    assert formats_of(in_ci[test], constant, path) == formats_of(RELEASED, constant, path)


@pytest.mark.parametrize(
    ("test", "releases"),
    [(DATA, RELEASED), (ARCHIVE, SINCE_PROTOCOL_5)],
    ids=["directories and backups", "archives"],
)
def test_ci_opens_data_of_each_protocol(in_ci, test, releases):
    """The records in a backup or an archive depend on the protocol, even in the same format."""
    assert {each.protocol for each in in_ci[test]} == {each.protocol for each in releases}
