"""The JSON representation of a key, and the Accept headers that select it."""

from __future__ import annotations

import base64
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.api.http.key_json import encode_key_json, wants_json
from anchor.fsm import KeyValue


@pytest.mark.parametrize(
    "accept",
    [
        "application/json", "APPLICATION/Json", " application/json\t", "application/json;q=0.001",
        "application/json, */*", "application/json, text/plain, */*", "*/*, application/json",
        "application/json; charset=utf-8", "application/json;q=1.000", "application/json;Q=1",
        "application/json;q=0.5, application/octet-stream;q=0.5",
        "application/json;q=0.5, application/octet-stream;q=0.4, */*",
        "application/json, application/octet-stream;q=0.9", "application/json;q=0.5, */*;q=0.1",
        "application/json;q=0.2, application/*;q=0.1, */*", "text/html,application/json;v=1;q=0.3",
        "application/json;q=0.5, application/octet-stream;q=9", "application/json;q=0.3, x, ,;",
    ],
)  # fmt: skip
def test_json_is_chosen_if_named_with_at_least_the_weight_of_the_raw_value(accept: str) -> None:
    assert wants_json(accept.encode())


@pytest.mark.parametrize(
    "accept",
    [
        "", "*/*", "application/*", "text/html", "json", "application/jsonx", "text/json",
        "application/vnd.api+json", "application/json;q=0", "application/json;q=0.000",
        "application/json;q=0.5, */*", "application/json;q=0.5, application/*",
        "application/json;q=0.5, application/octet-stream", "application/json;q=0.5,*/*;q=0.6",
        "application/json;q=2", "application/json;q=", "application/json;q=0.1234",
        "application/json;q=-1", "application/json;q=1.001", "application/json;q=nan",
        "application / json", "application/json q=1", "x,application",
    ],
)  # fmt: skip
def test_wildcards_zero_weights_and_malformed_headers_choose_the_raw_value(accept: str) -> None:
    assert not wants_json(accept.encode())


@given(st.binary(max_size=80) | st.text("aplicton/js;q=0.1,* \t", max_size=60).map(str.encode))
def test_no_accept_header_is_an_error(accept: bytes) -> None:
    """RFC 9110 §12.5.1 allows a server to disregard it."""
    assert wants_json(accept) in {True, False}


@given(st.binary(max_size=40) | st.text(max_size=20).map(lambda text: text.encode(errors="ignore")))
def test_any_bytes_round_trip_as_utf_8_or_base64(content: bytes) -> None:
    parsed = json.loads(encode_key_json(content, KeyValue(content, 3, 7, 4, 3, 7)))
    assert set(parsed) == {
        "key", "key_encoding", "value", "encoding", "create_index", "mod_index", "version",
        "create_revision", "mod_revision",
    }  # fmt: skip
    assert (parsed["create_index"], parsed["mod_index"], parsed["version"]) == (3, 7, 4)
    for text, encoding in (("key", "key_encoding"), ("value", "encoding")):
        if parsed[encoding] == "utf-8":
            assert parsed[text].encode() == content
        else:
            assert parsed[encoding] == "base64"
            assert base64.b64decode(parsed[text], validate=True) == content
            with pytest.raises(UnicodeDecodeError):
                content.decode()


def test_key_and_value_are_encoded_independently() -> None:
    """An encoded surrogate is not valid UTF-8."""
    parsed = json.loads(encode_key_json("é\0".encode(), KeyValue(b"\xed\xa0\x80", 1, 1, 1, 1, 1)))
    assert (parsed["key"], parsed["key_encoding"]) == ("é\0", "utf-8")
    assert (parsed["value"], parsed["encoding"]) == ("7aCA", "base64")
