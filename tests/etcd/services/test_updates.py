"""Kubernetes' updates become the same commands as they would through protobuf."""

from __future__ import annotations

from itertools import product

import pytest

from anchor.etcd.services.txn import to_transaction, to_update_command, writes_with_prev_kv
from anchor.etcd.txn_limits import parse_txn
from anchor.fsm import encode_command
from tests.support.etcd.services import update
from tests.support.fsm.encoding import variants_of

KEY = b"/registry/pods/default/web"


def is_converted(message: bytes) -> bool:
    """Return whether a request is converted directly, and check the result if so."""
    converted = to_update_command(message)
    if converted is not None:
        request = parse_txn(message)
        command = encode_command(to_transaction(request))
        assert converted == (command, request.compare[0].key)
        assert not list(writes_with_prev_kv(request))
        for each in request.failure:
            assert [field.name for field, _ in each.request_range.ListFields()] == ["key"]
    return converted is not None


@pytest.mark.parametrize("value_bytes", [1, 90, 128, 2048, 16_350, 26_000])
def test_creates_and_updates_are_converted_directly(value_bytes: int) -> None:
    for revision, lease, reads in product((0, 1, 2**63 - 1), (0, 7, 2**63 - 1), (False, True)):
        request = update(KEY, revision, b"v" * value_bytes, lease)
        del request.failure[reads:]
        assert is_converted(request.SerializeToString())


def test_requests_with_any_other_option_are_left_to_protobuf() -> None:
    requests = [update(KEY, 5) for _ in range(8)]
    requests[0].success[0].request_put.prev_kv = True
    requests[1].success[0].request_put.ignore_lease = True
    requests[2].failure[0].request_range.keys_only = True
    requests[3].failure[0].request_range.revision = 3
    requests[4].compare[0].range_end = b"\0"
    requests[5].compare.append(requests[0].compare[0])
    requests[6].success.append(requests[0].failure[0])
    requests[7].failure.append(requests[0].failure[0])
    requests += [update(b"", 5), update(KEY, -1), update(KEY, 5, b""), update(KEY, 5, lease=-1)]
    assert not any(is_converted(each.SerializeToString()) for each in requests)


@pytest.mark.parametrize("lease", [0, 300])
@pytest.mark.parametrize("revision", [0, 300])
def test_corrupt_updates_are_converted_as_by_protobuf_or_not_at_all(revision, lease) -> None:
    variants = variants_of(update(b"key", revision, b"value", lease).SerializeToString())
    assert set(map(is_converted, variants)) == {False, True}
