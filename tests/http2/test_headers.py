"""HPACK, against the hpack library."""

from __future__ import annotations

import pytest
from hpack import Decoder, Encoder
from hpack.table import HeaderTable
from hypothesis import given
from hypothesis import strategies as st

from anchor.etcd.grpc.request_head import parse_request_headers
from anchor.http2.headers import HeaderDecoder, Headers, encode_headers

NAMES = st.sampled_from([name for name, _ in HeaderTable.STATIC_TABLE]) | st.binary(max_size=200)
VALUES = st.sampled_from([b"", b"a", b"x" * 126, b"x" * 127, b"x" * 255, b"x" * 3000])
HEADERS = st.lists(st.sampled_from(HeaderTable.STATIC_TABLE) | st.tuples(NAMES, VALUES), max_size=8)


@pytest.mark.system
@given(HEADERS)
def test_encoded_headers_are_decoded_by_hpack_without_a_dynamic_table(headers: Headers) -> None:
    decoder = Decoder()
    assert decoder.decode(encode_headers(headers), raw=True) == headers
    assert not decoder.header_table.dynamic_entries


@pytest.mark.system
@given(st.lists(HEADERS, max_size=4))
def test_cached_blocks_follow_changes_of_the_dynamic_table(requests: list[Headers]) -> None:
    encoder, decoder = Encoder(), HeaderDecoder(tuple)
    for headers in requests * 2:
        for _ in range(3):
            assert decoder.decode_request(encoder.encode(headers)) == tuple(headers)


def test_small_block_that_expands_to_large_fields_is_not_cached() -> None:
    encoder, decoder = Encoder(), HeaderDecoder(tuple)
    fields = [(b"x", b"x" * 3000)] * 10
    decoder.decode_request(encoder.encode(fields))
    block = encoder.encode(fields)
    assert len(block) == 10
    assert decoder.decode_request(block) is not decoder.decode_request(block)


@pytest.mark.parametrize("token_bytes", [1000, 16 << 10])
def test_a_token_that_leaves_the_table_is_decoded_and_parsed_once(token_bytes: int) -> None:
    encoder, decoder = Encoder(), HeaderDecoder(parse_request_headers)
    fields = {":method": "POST", ":scheme": "http", ":path": "/a/b"}
    fields |= {"content-type": "application/grpc", "token": "t" * token_bytes}
    heads = []
    for _ in range(2):
        encoder.header_table_size = 0
        encoder.header_table_size = 4096
        heads.append(decoder.decode_request(encoder.encode(fields))[0])
    assert heads[0] is heads[1]
    assert decoder.decode(Encoder().encode(fields))[-1][1] is heads[0].token


def test_indexed_timeouts_that_shift_and_evict_the_other_fields() -> None:
    """grpc-go indexes each ``grpc-timeout``, until indexes need a second byte."""
    encoder, decoder = Encoder(), HeaderDecoder(tuple)
    for call in range(400):
        timeout = b"%du" % (4_999_000 + call * 7 % 150)
        headers = [(b":path", b"/a/b"), (b"te", b"trailers"), (b"grpc-timeout", timeout)]
        assert decoder.decode_request(encoder.encode(headers)) == tuple(headers)
