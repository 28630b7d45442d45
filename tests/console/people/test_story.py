"""Follows ``login-people.md`` from the first login to a person's removal."""

import time

import pytest
from playwright.sync_api import expect

from tests.console.people.programs import SIGN_IN
from tests.support.console.key_store import (
    editor,
    press,
    put,
    review_and_save,
    send,
    shown_value,
    start_editing,
)

pytestmark = pytest.mark.system

ANN = "ann@example.com"
TOKEN_SECONDS = 8


@pytest.mark.parametrize("site", [(TOKEN_SECONDS, 2)], indirect=True)
def test_a_person_logs_in_edits_a_key_and_loses_access(site, tabs):
    site.set_people({ANN: ["ops"]})
    put(site.node, "app/color", "red")
    page = site.log_in(tabs, ANN)
    rejection, sidebar = page.get_by_role("alert"), page.locator(".sidebar")
    expect(rejection).to_contain_text(f"no user corp:{ANN}, nor one for its groups (corp/ops)")
    expect(page.get_by_label("Token")).to_have_count(0)

    site.run("user grant corp:ann")
    expect(sidebar).to_contain_text(f"corp:{ANN}")
    expect(page.get_by_role("button", name="Log in")).to_have_count(0)
    site.run("user remove")
    expect(rejection).to_contain_text(f"user unblock corp:{ANN}")

    site.run("user grant corp/ops")
    send(site.node, "DELETE", f"/users/corp:{ANN}/block")  # The next token has the group's grants.
    expect(sidebar).to_contain_text(f"corp:{ANN}")

    # The page, its draft and its watch outlast the token with which they began.
    start_editing(page, "app/color")
    editor(page).fill("green")
    first_sidebar, expiry = sidebar.element_handle(), time.monotonic() + TOKEN_SECONDS
    page.wait_for_event("response", lambda _: time.monotonic() > expiry)
    review_and_save(page)
    expect(shown_value(page)).to_have_text("green")
    assert f"corp:{ANN}" in site.run(" log ")
    put(site.node, "app/color", "blue")
    expect(shown_value(page)).to_have_text("blue")
    assert first_sidebar.is_visible()

    site.set_people({})
    expect(rejection).to_contain_text("Your login has ended")
    expect(page.get_by_text("blue")).to_have_count(0)
    press(page, "Reload")
    expect(page.get_by_role("button", name=SIGN_IN)).to_be_visible()
