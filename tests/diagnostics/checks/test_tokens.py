"""``doctor`` names the tokens that anybody may have created, and those that expire soon."""

import json
import time

import pytest

from anchor.security.token_review import untrusted_tokens
from anchor.security.users import AUTH_ENABLED, ENTERED, Accounts, Token, token_record_name
from tests.support.cli.processes import run
from tests.support.cluster.passwords import RECIPE, log_in, provision
from tests.support.cluster.processes import running_cluster
from tests.support.cluster.secure import new_token, request_as
from tests.support.diagnostics.fixing import commands_in, wait_for
from tests.support.waiting import eventually


@pytest.mark.system
def test_a_token_from_the_open_cluster_and_an_expiring_one_are_named(tmp_path):
    with running_cluster(tmp_path, 1) as cluster:
        [node] = cluster.nodes

        def anchor(*words):
            done = run(*words, f"--endpoints={node.url}", ANCHOR_TOKEN=node.token)
            assert done.returncode == 0, done.stderr
            return done

        def apply(finding):
            [(_, *words)] = commands_in(finding["command"], ["anchor.pyz"], tmp_path)
            anchor(*words)

        provision(node, *RECIPE)
        planted = new_token(node, "root")
        wait_for(node, "tokens", "pass")
        provision(node, "auth enable")
        node.token = log_in(node, "root")
        new_token(node, "root")
        anchor("token", "new", "app", "--ttl=30d")
        eventually("the log warns", lambda: "doctor names them" in cluster.logs())
        named = f"the token {planted['id']} of the user root was created while anybody could"
        apply(wait_for(node, "tokens", "warn", named))
        assert request_as(node, planted["token"], "GET", "/users") == 401
        wait_for(node, "tokens", "pass")

        anchor("token", "new", "app", "--ttl=5d", "--label=it's CI")
        apply(wait_for(node, "tokens", "warn", "(it's CI) of the user app expires in 5.0 days"))
        listed = json.loads(anchor("token", "list", "--json").stdout)["tokens"]
        ttls = [each["expires"] - each["created"] for each in listed if each["label"] == "it's CI"]
        assert ttls == [5 * 86_400] * 2


def test_a_token_without_an_origin_is_suspect_if_the_cluster_may_have_been_open():
    def suspects(records):
        return untrusted_tokens(Accounts.load(1, records), time.time())

    created = {b"before": 10, b"admin": 20, b"after": 30}
    tokens = {token_record_name(key): Token("u", at).encode() for key, at in created.items()}
    secure = {ENTERED + b"admin".hex().encode(): b"{}"}
    assert suspects(tokens | {AUTH_ENABLED: b"{}"}) == [b"before", b"admin", b"after"]
    assert suspects(tokens | secure) == [b"before"]
    assert suspects(tokens | secure | {ENTERED + b"revoked".hex().encode(): b"{}"}) == []
