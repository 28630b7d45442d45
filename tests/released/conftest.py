"""Fixtures that run each test against every release, unless the test selects some.

So that CI does not grow with each release, it runs a test only against the oldest and the newest
two of that test's releases. The other cases are in the extended tier. A test that opens stored data
has the marker ``stored_data``, and CI also runs it against the first release of each protocol.
"""

from __future__ import annotations

from collections.abc import Collection, Generator
from pathlib import Path
from typing import cast

import pytest

from tests.support.released.running import require_sources
from tests.support.released.versions import RELEASED, Released


@pytest.fixture(params=RELEASED, ids=str)
def released(request: pytest.FixtureRequest) -> Released:
    """The release under test."""
    return cast("Released", request.param)


@pytest.fixture
def sources(released: Released) -> Path:
    """The directory that holds the release's source code."""
    return require_sources(released)


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    """Mark the cases of one test function that CI omits. No selection has narrowed them yet."""
    collected = yield
    cases = collected if isinstance(collected, list) else []
    releases = {case: release for case in cases if (release := _release_of(case))}
    for case, release in releases.items():
        opens_data = case.get_closest_marker("stored_data") is not None
        if release not in _releases_in_ci(releases.values(), opens_data=opens_data):
            case.add_marker("extended")
    return collected


def _release_of(case: pytest.Item) -> Released | None:
    values = case.callspec.params.values() if hasattr(case, "callspec") else ()
    return next((each for each in values if isinstance(each, Released)), None)


def _releases_in_ci(releases: Collection[Released], *, opens_data: bool) -> set[Released]:
    ordered = [each for each in RELEASED if each in releases]
    first_by_protocol = {each.protocol: each for each in reversed(ordered)}
    return {ordered[0], *ordered[-2:], *(first_by_protocol.values() if opens_data else ())}
