"""The flags that ``login-people.md`` lists for each provider, with an imitation of its token."""

import re

import pytest

from anchor.cli.usage import manual
from anchor.security.access_policy import AccessPolicy, Policy
from anchor.security.permissions import ALL_PERMISSIONS
from anchor.security.users import USER, User
from tests.security.records import Records
from tests.support.security.issuers import FakeIssuer

CORP = FakeIssuer()
ANN, UUID = "ann@example.com", "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
VERIFIED = {"email": ANN, "email_verified": True}
UNVERIFIED = {"email": ANN, "preferred_username": ANN}

PEOPLE = {
    "Auth0": (ANN, {"sub": "auth0|5cb87e31", **VERIFIED, "https://example.com/roles": ["ops"]}),
    "Cognito": (ANN, {"sub": UUID, **VERIFIED, "token_use": "id", "cognito:groups": ["ops"]}),
    "Dex": (ANN, {"sub": "CgNhbm4SBGxkYXA", **VERIFIED, "groups": ["ops"]}),
    "Entra ID": (UUID, {"sub": "A" * 43, "oid": UUID, **UNVERIFIED, "roles": ["ops"]}),
    "GitLab": (ANN, {"sub": "42", **VERIFIED, "groups_direct": ["ops"]}),
    "Okta": ("00u1a2b3", {"sub": "00u1a2b3", "ver": 1, **UNVERIFIED, "groups": ["ops"]}),
    "oidc-provider": (ANN, {"sub": "ann", **VERIFIED, "groups": ["ops"]}),
}
JOBS = {
    "GitHub Actions": "repo:acme@12/shop@34:environment:production:job_workflow_ref:"
    "acme/shared-workflows/.github/workflows/deploy.yml@refs/heads/main",
    "GitLab CI": "project_path:acme/shop:ref_type:branch:ref:main",
    "CircleCI": f"org/{UUID}/project/{UUID}/user/{UUID}"
    "/vcs-origin/github.com/acme/shop/vcs-ref/refs/heads/main",
}


def documented_settings():
    """Return the settings in the page's table, by provider."""
    page = (manual.DIRECTORY / "login-people.md").read_text()
    table = page.partition("| Provider |")[2].partition("\n\n")[0]
    settings = {}
    for row in table.splitlines()[2:]:
        providers, flags = row.replace("`", "").split("|")[1:3]
        claims = {f"{kind}_claim": name for kind, name in re.findall(r"--(\w+)-claim (\S+)", flags)}
        settings |= {each.strip(" †"): claims for each in providers.split(",")}
    return settings


SETTINGS = documented_settings()


def caller_with(settings, user, claims):
    access = AccessPolicy(Records(), Policy())
    access.records.put(*CORP.record(**settings))
    access.records.put(USER + user.encode(), User(ALL_PERMISSIONS).encode())
    return access.caller(CORP.token(**claims).encode())


def test_each_provider_of_the_page_has_a_token():
    assert SETTINGS.keys() == PEOPLE.keys() | JOBS.keys()


@pytest.mark.parametrize("provider", PEOPLE)
def test_a_person_gets_the_permissions_of_a_group(provider):
    name, claims = PEOPLE[provider]
    caller = caller_with(SETTINGS[provider], "corp/ops", claims)
    assert (caller.rejection, caller.name) == (None, f"corp:{name}")


@pytest.mark.parametrize("provider", JOBS)
def test_a_job_gets_the_permissions_of_its_subject(provider):
    subject = JOBS[provider]
    assert caller_with(SETTINGS[provider], f"corp:{subject}", {"sub": subject}).rejection is None


@pytest.mark.parametrize("provider", ["Entra ID", "Okta"])
def test_without_email_verified_the_rejection_names_a_claim_that_works(provider):
    reason = caller_with({"name_claim": "email"}, "corp/ops", PEOPLE[provider][1]).rejection.reason
    assert SETTINGS[provider]["name_claim"] in reason.partition("--name-claim")[2]


def test_a_gitlab_job_does_not_get_the_groups_of_the_person_who_started_it():
    claims = {"sub": JOBS["GitLab CI"], "user_email": ANN, "groups_direct": ["ops"]}
    for provider in "GitLab", "GitLab CI":
        assert caller_with(SETTINGS[provider], "corp/ops", claims).permissions is None
