"""Blocks that are encoded from stored records equal what protobuf encodes."""

import random

import pytest

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.responses.key_values import encode_key_values, to_key_value, with_tag
from anchor.fsm import decode_value
from anchor.fsm.commands import SESSION_ID_BYTES
from anchor.fsm.encoding import records
from anchor.fsm.errors import MalformedStateError
from tests.support.plugins.seeds import FIRST_SEED
from tests.support.scale import scaled

NUMBERS = [1] + [2**bits + step for bits in range(7, 63, 7) for step in (-1, 0, 12345)]
SIZES = (0, 1, 100, 127, 128, 16_300, 16_383, 16_384, 70_000)


def random_record(rng):
    numbers, value = rng.choices(NUMBERS, k=5), rng.randbytes(rng.choice(SIZES))
    record = records.pack_header_with_revisions(records.FORMAT_WITH_REVISIONS, *numbers) + value
    leased = records.with_expiry(record, records.Expiry(session=rng.randbytes(SESSION_ID_BYTES)))
    return rng.choice(
        [
            record,
            record,
            leased,
            records.as_expired(leased),
            records.with_expiry(record, records.Expiry(1, 2, 3)),
            records.pack_value_header(records.FORMAT, *numbers[:3]) + value,
        ]
    )


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(3)))
def test_every_record_format_and_size_is_encoded_as_protobuf_does(seed):
    rng = random.Random(seed)
    batch = [(rng.randbytes(rng.choice(SIZES[1:])), random_record(rng)) for _ in range(200)]
    messages = [to_key_value(key, decode_value(record)) for key, record in batch]
    block = encode_key_values(batch)
    assert block == pb.RangeResponse(kvs=messages).SerializeToString()
    assert with_tag(b"\x1a", block) == pb.DeleteRangeResponse(prev_kvs=messages).SerializeToString()


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(3)))
def test_neighbours_that_share_a_header_or_a_size_are_encoded_as_protobuf_does(seed):
    rng = random.Random(seed)
    headers = [each[: records.header_bytes(each)] for each in map(random_record, [rng] * 12)]
    batch = [
        (rng.randbytes(rng.choice((1, 128))), header + rng.randbytes(rng.choice((0, 16, 128))))
        for header in rng.choices(headers, k=200)
        for _ in range(rng.randint(1, 4))
    ]
    messages = [to_key_value(key, decode_value(record)) for key, record in batch]
    assert encode_key_values(batch) == pb.RangeResponse(kvs=messages).SerializeToString()


@pytest.mark.parametrize("record", [b"", b"\x02" + bytes(39), b"\x09" + bytes(99)])
def test_a_malformed_record_is_not_encoded(record):
    with pytest.raises(MalformedStateError):
        encode_key_values([(b"key", record)])
