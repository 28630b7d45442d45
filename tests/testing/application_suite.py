"""A user's tests of an application that keeps one client. ``test_plugin.py`` runs them."""

from __future__ import annotations

import itertools

import pytest

from anchor.client import Client
from anchor.testing import reuse
from tests.support.waiting import READY_SECONDS

reuse.REPAIR_SECONDS = READY_SECONDS  # A slow repair would be abandoned for a new cluster.

numbers = itertools.count()
revisions = [0]


@pytest.fixture(scope="session")
def client(anchor_endpoints):
    with Client() as client:
        assert anchor_endpoints.endswith(client.endpoints)
        yield client


@pytest.fixture(scope="session")
def config(client):
    with client.config("app/") as config:
        yield config


@pytest.mark.parametrize("action", ["logs", "stop", "kill", "close", "pause"])
def test_sees_only_its_own_values(client, config, anchor_node, action):
    assert dict(config) == {}
    value = b"%d" % next(numbers)
    client.put("app/flag", value)
    revision = anchor_node.client().keys().revision
    assert config.wait_for(revision)["flag"] == value
    assert revision > revisions[-1]
    revisions.append(0 if action == "close" else revision)
    getattr(anchor_node, action)()


def test_has_a_node_without_requesting_it(client, config):
    client.put("app/flag", "last")
    assert config.wait_for()["flag"] == b"last"


@pytest.fixture(scope="session")
def validated(client):
    client.put("strict/host", "initial")
    with client.config("strict/", validate=lambda keys: keys["host"]) as config:
        yield config


@pytest.mark.parametrize("action", ["logs", "close", "pause", "client"])
def test_starts_with_the_initial_values_if_a_key_is_required(validated, anchor_node, action):
    assert dict(validated) == {"host": b"initial"}
    client = anchor_node.client()
    assert client.keys().entries == ()
    client.put("strict/flag", "on")
    client.put("strict/host", "own")
    assert dict(validated.wait_for()) == {"host": b"own", "flag": b"on"}
    getattr(anchor_node, action)()


@pytest.fixture(scope="session")
def parsed(client):
    client.put("common/pool", "1")
    options = {"parse": lambda keys: int(keys["pool"]), "report": "rollouts/own"}
    with client.config(["common/", "own/"], **options) as config:
        yield config


@pytest.mark.parametrize("action", ["logs", "close", "client"])
def test_starts_with_the_initial_value_of_parse(parsed, anchor_node, action):
    assert parsed.value == 1
    assert parsed.wait_for(anchor_node.client().put("own/pool", "2")).value == 2
    getattr(anchor_node, action)()
