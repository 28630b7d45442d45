"""The page's advice for a provider that accepts each refresh token only once."""

import time

import pytest
from playwright.sync_api import expect

from tests.console.people.programs import CLAIMS_IN_ID_TOKEN

pytestmark = pytest.mark.extended

TOKEN_SECONDS = 8
SINGLE_USE = CLAIMS_IN_ID_TOKEN | {"rotateRefreshToken": True}
BURST = """() => Promise.all(Array.from({ length: 6 }, async () => {
  return (await fetch("/whoami", { cache: "no-store" })).status;
}))"""


@pytest.mark.parametrize("site", [(TOKEN_SECONDS, 2, SINGLE_USE)], indirect=True)
def test_a_login_outlasts_renewals_during_concurrent_requests(site, tabs):
    site.set_people({"ann@example.com": ["ops"]})
    site.run("user grant corp/ops")
    page = site.log_in(tabs, "ann@example.com")
    expect(page.locator(".sidebar")).to_contain_text("corp:ann@example.com")
    deadline = time.monotonic() + 2 * TOKEN_SECONDS
    while time.monotonic() < deadline:
        assert set(page.evaluate(BURST)) == {200}
