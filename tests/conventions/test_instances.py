"""The key and the value of an instance."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from anchor.conventions.instances import (
    MAX_VALUE_BYTES,
    encode,
    new_instance,
    parse,
    service_prefix,
)

KEY, NOW = b"services/web/1", datetime(2026, 1, 1, tzinfo=UTC)

NAMES = st.text("aZ0_.-", max_size=8).map("a".__add__)
HOST_NAMES = st.lists(st.text("ab_-", max_size=40).map("a".__add__), min_size=1, max_size=4)
HOSTS = HOST_NAMES.map(".".join) | st.ip_addresses(network="10.0.0.0/8").map(str)
HOSTS |= st.ip_addresses(network="fd00::/8").map("[{}]".format)
ADDRESSES = st.builds("{}:{}".format, HOSTS, st.integers(1, 65535))
LINES = st.text(st.characters(exclude_categories=("Cc", "Cs", "Zl", "Zp")), max_size=20)
TEXT = st.text(st.sampled_from("a1.:[]% \n\r\x0b\x1c\x85\u2028\ud800"), max_size=4)
ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | TEXT,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(TEXT, inner, max_size=2),
    max_leaves=3,
)


def value(**fields):
    return json.dumps({"host": "h", "port": 80} | fields).encode()


def test_the_value_has_the_fields_that_other_tools_read():
    instance = new_instance("web", "10.0.0.7:8080", {"zone": "a"})
    assert instance.id == "10-0-0-7-8080"
    assert json.loads(encode(instance, NOW)) == {
        "host": "10.0.0.7", "port": 8080, "Addr": "10.0.0.7:8080", "ttl": 5,
        "meta": {"zone": "a"}, "since": "2026-01-01T00:00:00Z",
    }  # fmt: skip


@given(NAMES, ADDRESSES, st.dictionaries(NAMES, LINES, max_size=3), st.datetimes())
def test_what_can_be_registered_is_read_back(service, address, meta, time):
    instance, since = new_instance(service, address, meta), time.replace(tzinfo=UTC, microsecond=0)
    key = f"{service_prefix('root', service)}{instance.id}".encode()
    parsed = parse(key, encode(instance, since), b"root/")
    assert (parsed, parsed.since, parsed.address, parsed.meta) == (instance, since, address, meta)
    assert re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", instance.id)


@given(st.sampled_from(["host", "port", "Addr", "meta", "since"]), ANYTHING, TEXT)
@example("since", "0001-01-01T00:00+01:00", "")
@example("host", "fe80::1%a\nb", "")
def test_any_value_is_rejected_or_has_no_line_break(name, anything, text):
    fields = {"Addr": "h:80"} if name == "Addr" else {"host": "h", "port": 80}
    try:
        instance = parse(KEY, json.dumps(fields | {"meta": {"k": text}, name: anything}).encode())
    except ValueError:
        return
    words = f"{instance.service}{instance.id}{instance.address}{''.join(instance.meta)}"
    assert words.split() == [words]
    line = f"{''.join(instance.meta.values())}."
    assert line.encode().decode().splitlines() == [line]


def test_similar_addresses_have_different_ids():
    hosts = "a.b", "a-b", "a_b", "a.b.", "[1::2:3]", "[1:2::3]", "a" * 63, "a" * 63 + ".b"
    assert len({new_instance("web", f"{host}:80", {}).id for host in hosts}) == len(hosts)


@pytest.mark.parametrize(
    ("first", "second"),
    [("Host", "host"), ("[FD00:0::7]", "[fd00::7]"), ("[::ffff:10.0.0.7]", "10.0.0.7")],
)
def test_two_spellings_of_an_address_are_one_instance(first, second):
    assert new_instance("web", f"{first}:80", {}) == new_instance("web", f"{second}:80", {})


@pytest.mark.parametrize(
    "address",
    [
        "", "h", ":80", "h:0", "h:65536", "h:\uff18", "h:80\n", "a b:80", "http://h:80", "::1:80",
        "0.0.0.0:80", "[::]:80", "[::ffff:0.0.0.0]:80", "[fe80::1%eth0]:80", "10.0.0.256:80",
        "a..b:80", "a" * 64 + ":80", "h;:80",
    ],
)  # fmt: skip
def test_an_unusable_address_is_quoted(address):
    with pytest.raises(ValueError, match=re.escape(repr(address))):
        new_instance("web", address, {})


@pytest.mark.parametrize(
    ("service", "meta", "message"),
    [
        *((name, {}, "name of a service") for name in ("", "a/b", "..", "a b", "web\n")),
        ("web", {"a b": ""}, "a name in the metadata"),
        ("web", {"a": 1}, "metadata a is not"),
        ("web", {"a": "x" * MAX_VALUE_BYTES}, "too large"),
    ],
)
def test_bad_names_and_metadata_are_rejected(service, meta, message):
    with pytest.raises(ValueError, match=message):
        new_instance(service, "h:80", meta)


@pytest.mark.parametrize(
    ("key", "data"),
    [
        *((key, value()) for key in (b"", b"1", b"web/", b"web/a b", b"web/\xff", b"/1")),
        (b"services/test/web/1", value()),
        (KEY, b"secret"),
        (KEY, b"\xff"),
        (KEY, b"[" * 10_000),
        (KEY, b'{"host": "h", "port": %b}' % (b"1" * 5000)),
        (KEY, value(host="secret;")),
        (KEY, value(port=True)),
        (KEY, value(meta={"a": "secret\n"})),
        (KEY, value(other="x" * MAX_VALUE_BYTES)),
    ],
    ids=lambda each: repr(each[:30]),
)
def test_a_malformed_key_or_value_is_rejected_without_the_value(key, data):
    with pytest.raises(ValueError, match=r"^the (?!.*secret)"):
        parse(key, data, b"services/")


def test_the_values_of_other_tools_are_read():
    etcd = parse(b"web/10.0.0.7:80", b'{"Op": 0, "Addr": "10.0.0.7:80", "Metadata": null}')
    assert (etcd.address, etcd.meta, etcd.since) == ("10.0.0.7:80", {}, None)
    assert parse(KEY, value(since="2026-01-01T00:00:00")).since is None  # It has no time zone.


def test_text_that_is_newer_than_the_readers_unicode_is_accepted():
    assert parse(KEY, value(meta={"a": "\U0001faff"})).meta == {"a": "\U0001faff"}


def test_a_prefix_ends_with_a_slash():
    assert [service_prefix(each, "web") for each in ("", "a", "a/")] == ["web/", "a/web/", "a/web/"]
