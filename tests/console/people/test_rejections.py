"""The console's way forward while oauth2-proxy keeps sending a token that the node rejects."""

import pytest
from playwright.sync_api import expect

from tests.console.people.programs import SIGN_IN

pytestmark = pytest.mark.extended


@pytest.fixture
def page(site, tabs):
    site.set_people({"ann@example.com": ["ops"]})
    site.run("user grant corp/ops")
    return site.log_in(tabs, "ann@example.com")


def sign_out_and_in(page):
    page.get_by_role("link", name="sign out").click()
    page.get_by_role("button", name=SIGN_IN).click()
    page.get_by_role("textbox").fill("ann@example.com")  # The form also serves for the consent.
    page.keyboard.press("Enter")


@pytest.mark.parametrize("site", [(3, 0)], indirect=True)
def test_without_renewal_the_page_reports_the_expiry_and_leads_to_a_new_token(page):
    rejection = page.get_by_role("alert")
    expect(rejection).to_contain_text("the token of corp:ann@example.com expired at")
    first_reason = rejection.inner_text()
    sign_out_and_in(page)
    expect(rejection).to_contain_text("expired at")
    assert rejection.inner_text() != first_reason


def test_a_removal_closes_the_console_until_the_name_is_unblocked(site, page):
    expect(page.locator(".view-keys .card").first).to_be_visible()
    site.run("user remove")
    expect(page.get_by_role("alert")).to_contain_text("corp:ann@example.com was removed at")
    expect(page.get_by_role("navigation")).to_have_count(0)
    page.wait_for_timeout(1000)  # A token's time of issue is rounded down to a second.
    sign_out_and_in(page)
    expect(page.get_by_role("alert")).to_contain_text("user unblock corp:ann@example.com")
    assert site.node.request("DELETE", "/users/corp:ann@example.com/block")[0] == 200
    page.reload()
    expect(page.locator(".view-keys .card").first).to_be_visible()


@pytest.mark.parametrize("site", [(600, 300, {})], indirect=True)
def test_with_the_providers_defaults_only_the_subject_can_be_the_name(site, page):
    expect(page.get_by_role("alert")).to_contain_text("lacks the claim email")
    site.run("issuer add", "--issuer-ca secure/ca.crt", {"--name-claim email": "--name-claim sub"})
    expect(page.get_by_role("alert")).to_contain_text("has no groups in the claim 'groups'")
    site.run("user grant corp:ann")
    expect(page.locator(".sidebar")).to_contain_text("corp:ann@example.com")
