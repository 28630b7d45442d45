"""Arguments of the wrong type, ``LogIndex`` as an ``int``, and errors while reading items."""

from __future__ import annotations

import array
import copy
import datetime as dt
import io
import json
import math
import pickle
from unittest import mock

import pytest

from anchor.client import (
    Client,
    Compacted,
    Key,
    Locked,
    LogIndex,
    Outcome,
    PreconditionFailed,
    Refused,
    aio,
)
from tests.support.client.fakes import Act, FakeNode
from tests.support.client.replies import Reply, problem

TAKE_BYTES = [
    ("key", lambda client, bad: client.get(bad)),
    ("key", lambda client, bad: client.entry(bad)),
    ("key", lambda client, bad: client.put(bad, "v")),
    ("value", lambda client, bad: client.put("k", bad)),
    ("key", lambda client, bad: client.put_if(bad, "v", 0)),
    ("value", lambda client, bad: client.put_if("k", bad, 1)),
    ("key", lambda client, bad: client.delete(bad)),
    ("key", lambda client, bad: client.delete_if(bad, 1)),
    ("prefix", lambda client, bad: client.items(bad)),
    ("transaction", lambda client, bad: client.txn_json(bad)),
    ("name", lambda client, bad: client.lock(bad)),
    ("name", lambda client, bad: client.election(bad)),
    ("key", lambda _, bad: Key(bad)),
    ("value", lambda _, bad: Key("k").put(bad)),
]
TAKE_PARAMETER = [
    ("prefix", lambda client, bad: client.keys(bad)),
    ("after", lambda client, bad: client.keys(after=bad)),
    ("delimiter", lambda client, bad: client.keys(delimiter=bad)),
    ("key", lambda client, bad: client.watch(bad)),
    ("prefix", lambda client, bad: client.watch(prefix=bad)),
    ("prefix", lambda client, bad: client.delete_prefix(bad)),
]
TAKE_BYTES_OR_NONE = [
    ("value", lambda client, bad: client.lock("l", value=bad)),
    ("value", lambda client, bad: client.election("e").campaign(bad)),
]
MINUTE = dt.timedelta(minutes=1)
OTHER_MISTAKES = [
    (r"not int; convert it with str\(\)", lambda client: client.put("k", 5)),
    (r"not dict; convert it with json\.dumps\(\)", lambda client: client.put("k", {})),
    ("ttl must be a number.*total_seconds", lambda client: client.put("k", "v", ttl=MINUTE)),
    ("ttl must be a number", lambda _: Key("k").put("v", ttl="5s")),
    ("ttl must be a number", lambda client: client.lock("l", ttl="5")),
    ("wait must be a number", lambda client: client.lock("l", wait=MINUTE)),
    ("timeout must be a number", lambda client: client.get("k", timeout="5")),
    ("wait must be a number", lambda client: client.events(client.endpoints[0], wait="5")),
    ("on_lost must be a function", lambda client: client.lock("l", on_lost=True)),
    ("on_lost must be a function", lambda client: client.watch(on_lost=True)),
    ("on_quiet must be a function", lambda client: client.watch(on_quiet=5)),
    ("members must be a list", lambda client: client.replace_members("n1")),
    ("an endpoint must be a str.*not None", lambda _: Client(None)),
    ("an endpoint must be a str.*not int", lambda _: Client(("localhost", 8001))),
    ("Key.version has no truth value", lambda _: bool(Key("k").version)),
    ("revision must be an int, not float", lambda client: client.get("k", revision=1.5)),
    (r"pass its \.revision", lambda client: client.get("k", revision=Outcome(True, 3, ()))),
    ("^lines must be str, bytes", lambda client: client.load({"key": "k"})),
    ("an element of lines must be", lambda client: client.load([{"key": "k"}])),
    ("an element of value must be", lambda client: client.put("k", iter([1]))),
    ("since must be an int, not bool", lambda client: client.watch("k", since=True)),
    ("entry or an int, not None", lambda client: client.delete_if("k", None)),
    ("entry or an int, not bytes", lambda client: client.delete_if("k", b"old")),
    ("only to str or bytes", lambda _: Key("k").value == 5),
    ("then must be a list", lambda client: client.txn(then=Key("k").put("v"))),
    ("an element of if_ must be", lambda client: client.txn(if_=[True])),
    ('"value" in a dict must be str', lambda client: client.txn(then=[{"put": "k", "value": 5}])),
]


def test_wrong_types_raise_type_error_before_anything_is_sent():
    with FakeNode() as node, Client(node.endpoint) as client:
        wrong = (5, 0, 1.5, True, [1], [], {"a": 1}, array.array("i", [1]), object())
        for calls, values in (
            (TAKE_BYTES, (*wrong, None)),
            (TAKE_BYTES_OR_NONE, wrong),
            (TAKE_PARAMETER, wrong[1:]),
        ):
            for name, call in calls:
                for value in values:
                    with pytest.raises(TypeError, match=f"^{name} must be str, bytes, bytearray"):
                        call(client, value)
        for message, call in OTHER_MISTAKES:
            with pytest.raises(TypeError, match=message):
                call(client)
    assert node.all_seen == []


@pytest.mark.parametrize("seconds", [math.inf, 1e12])
def test_write_without_a_time_limit_is_sent_and_retried(seconds, short_sleep):
    with (
        FakeNode([problem(503, "no_leader"), Act.SERVE] * 3) as node,
        Client(node.endpoint, timeout=seconds, sleep=short_sleep) as client,
    ):
        assert client.put("k", "1") < client.put("k", "2", timeout=seconds)
        client.timeout = seconds
        assert client.put("k", "3")


@pytest.mark.blocking
def test_application_test_can_patch_the_timeouts_of_an_asyncio_client(closed_endpoint):
    client = aio.Client(closed_endpoint, timeout=3, patience=2)
    with mock.patch.multiple(client, timeout=1, patience=1):
        assert (client.timeout, client.patience) == (1, 1)
    assert (client.timeout, client.patience) == (3, 2)


def test_a_positional_name_that_looks_like_a_prefix_is_not_watched(closed_endpoint):
    with Client(closed_endpoint) as client:
        for name in ("app/", b"app/"):
            with pytest.raises(ValueError, match=r"prefix=b?'app/'.*key=b?'app/'"):
                client.watch(name)
        with pytest.raises(ValueError, match="either a key or a prefix"):
            client.watch("a", key="b")


def test_nan_is_not_a_duration(closed_endpoint):
    with Client(closed_endpoint) as client:
        with pytest.raises(ValueError, match=r"wait must be .* not nan"):
            client.lock("l", wait=math.nan)
        with pytest.raises(ValueError, match=r"timeout must be .* not nan"):
            client.get("k", timeout=math.nan)


def test_wait_for_events_may_be_a_bool():
    with FakeNode(Reply(200, b"{}")) as node, Client(node.endpoint) as client:
        for wait in (True, math.inf, False, 1e-5, 1):
            client.events(node.endpoint, wait=wait)
    assert [each.target.partition("wait=")[2] for each in node.seen] == ["60", "60", "0", "0", "1"]


def test_element_of_a_list_may_have_several_endpoints():
    with Client(["127.0.0.1:1, 127.0.0.1:2"]) as client:
        assert client.endpoints == ("127.0.0.1:1", "127.0.0.1:2")


def test_every_accepted_type_is_sent_as_the_same_bytes():
    with FakeNode() as node, Client(node.endpoint) as client:
        for each in ("é", "é".encode(), bytearray("é".encode()), memoryview("é".encode())):
            client.put(each, each)
            assert Key(each).put(each) == {"put": "é", "value": "é"}
            assert dict(Key(each).value == each) == {"key": "é", "value": {"=": "é"}}
    assert [(each.target, each.body) for each in node.seen] == [("/kv/%C3%A9", "é".encode())] * 4


def test_files_iterators_and_buffers_are_sent_whole_on_every_attempt():
    for value in (
        io.BytesIO(b"ab"),
        io.StringIO("ab"),
        iter([b"a", b"b"]),
        array.array("B", b"ab"),
    ):
        with (
            FakeNode([problem(503, "no_leader"), Reply(200, b"OK", {"ETag": '"1"'})]) as node,
            Client(node.endpoint) as client,
        ):
            client.put("k", value)
        assert [each.body for each in node.seen] == [b"ab", b"ab"]


def test_log_index_behaves_as_an_int():
    index = LogIndex(12, 7)
    texts = repr(index), str(index), f"{index:03d}", json.dumps({index: index})
    assert texts == ("12", "12", "012", '{"12": 12}')
    assert {12: "found"}[index] == "found"
    protocols = range(pickle.HIGHEST_PROTOCOL + 1)
    pickled = [pickle.loads(pickle.dumps(index, each)) for each in protocols]  # noqa: S301
    for same in (*pickled, copy.copy(index), copy.deepcopy(index)):
        assert (same, same.revision) == (12, 7)
    shifted = index + 1, 1 + index, index - 2, index - 9, LogIndex(12) + 1
    assert [(each, each.revision) for each in shifted] == [
        (13, 8),
        (13, 8),
        (10, 5),
        (3, 0),
        (13, 0),
    ]
    assert (index + 0.5, index - 0.5, 20 - index) == (12.5, 11.5, 8)
    assert type(index - LogIndex(2, 1)) is int


def test_errors_can_be_pickled():
    for error in (PreconditionFailed(LogIndex(3)), Compacted("gone", 9), Locked(b"ann")):
        same = pickle.loads(pickle.dumps(error))  # noqa: S301
        assert (type(same), str(same), vars(same)) == (type(error), str(error), vars(error))


def page(key, next_key, revision="7"):
    entry = {"key": key, "key_encoding": "utf-8", "value": "v"}
    entry |= {"create_index": 1, "mod_index": 1, "version": 1}
    body = {"entries": [entry], "next": next_key, "next_encoding": "utf-8"}
    return Reply(200, json.dumps(body).encode(), {"X-Revision": revision})


def test_items_continue_with_the_same_page_after_an_error():
    script = [page("a", "a"), problem(403, "forbidden"), page("b", None)]
    with FakeNode(script) as node, Client(node.endpoint) as client:
        items = client.items(consistency="stale")
        assert next(items).key == b"a"
        with pytest.raises(Refused, match="forbidden"):
            next(items)
        assert [each.key for each in items] == [b"b"]
    assert [each.target for each in node.seen[1:]] == [
        "/kv?prefix=&after=a&values=true&revision=7"
    ] * 2
    assert {each.headers["X-Consistency"] for each in node.seen} == {"stale"}


@pytest.mark.parametrize("second", [page("a", "a"), page("b", None, "8"), page(1, None)])
def test_items_reject_a_repeated_foreign_or_malformed_page(second):
    with (
        FakeNode([page("a", "a"), second]) as node,
        Client(node.endpoint) as client,
        pytest.raises(Refused, match="not_anchor"),
    ):
        list(client.items())
