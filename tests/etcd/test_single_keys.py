"""Calls about single keys are answered alike, whether one greenlet does each or none does any."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from gevent.event import AsyncResult

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.services.callback_path import SingleKeys
from anchor.replica.errors import NoLeader, Overloaded
from tests.etcd.nodes import TIMEOUT_SECONDS

if TYPE_CHECKING:
    from anchor.etcd.service import EtcdService
    from anchor.node.node import Node

LARGE = b"x" * 10_000
KEYS = {b"a": b"1", b"k" * 127: b"2", b"k" * 128: b"3", b"large": LARGE}


class Asker:
    """Remembers what it is told."""

    def __init__(self) -> None:
        self.told: AsyncResult[bytes] = AsyncResult()
        self.alone = b""

    def answer(self, answer: bytes) -> None:
        self.told.set(answer)

    def refuse(self, error: EtcdError) -> None:
        self.told.set_exception(error)

    def hear(self) -> bytes:
        """Wait for the answer; raises the EtcdError if there is none."""
        answer = self.told.get(timeout=TIMEOUT_SECONDS)
        assert answer is not None
        return answer

    def ask_alone(self, request: bytes) -> None:
        self.alone = request
        self.told.set(b"")


@pytest.fixture
def single_keys(node: Node, service: EtcdService) -> SingleKeys:
    """Return what does them on a node that has some keys, and whose clients are several."""
    for key, value in KEYS.items():
        service.put(pb.PutRequest(key=key, value=value))
    node.serves_one = False
    return SingleKeys(node, node.together.among_others, TIMEOUT_SECONDS, 1 << 20)


def test_reads_are_answered_as_ever(single_keys: SingleKeys, service: EtcdService) -> None:
    """Byte by byte, and many with one question."""
    asked = [(key, Asker()) for key in [b"a", b"not there", b"k" * 127, b"a"]]
    for key, asker in asked:
        assert single_keys.range(pb.RangeRequest(key=key).SerializeToString(), asker)
    for key, asker in asked:
        answer = service.range(pb.RangeRequest(key=key))
        assert asker.hear() == answer.SerializeToString()


def test_who_reads_much_does_so_alone(single_keys: SingleKeys, service: EtcdService) -> None:
    """Or a thousand large answers would be here at a time."""
    asker = Asker()
    assert single_keys.range(pb.RangeRequest(key=b"large").SerializeToString(), asker)
    asker.hear()
    found = service.range(pb.RangeRequest.FromString(asker.alone))
    assert [each.value for each in found.kvs] == [LARGE]


def test_writes_are_done_as_ever(single_keys: SingleKeys, service: EtcdService, node: Node) -> None:
    """Each has a revision of its own."""
    before = service.range(pb.RangeRequest(key=b"a")).header
    node.serves_one = False
    puts = [pb.PutRequest(key=b"a", value=value) for value in (b"x", b"y" * 300, b"z")]
    askers = [Asker() for _ in puts]
    for put, asker in zip(puts, askers, strict=True):
        assert single_keys.put(put.SerializeToString(), asker)
    for number, asker in enumerate(askers, 1):
        answer = pb.PutResponse.FromString(asker.hear())
        assert answer.header.revision == before.revision + number
        answer.header.revision = before.revision
        assert answer.header == before
    assert service.range(pb.RangeRequest(key=b"a")).kvs[0].value == b"z"


@pytest.mark.parametrize(
    "request_",
    [
        pb.RangeRequest(),
        pb.RangeRequest(key=b"k" * 128),
        pb.RangeRequest(key=b"a", range_end=b"b"),
        pb.RangeRequest(key=b"a", revision=1),
        pb.RangeRequest(key=b"a", keys_only=True),
        pb.PutRequest(),
        pb.PutRequest(key=b"a"),
        pb.PutRequest(value=b"1"),
        pb.PutRequest(key=b"k" * 128, value=b"1"),
        pb.PutRequest(key=b"a", value=b"1", lease=7),
        pb.PutRequest(key=b"a", value=b"1", prev_kv=True),
        pb.PutRequest(key=b"a", value=LARGE),
    ],
    ids=lambda request: f"{type(request).__name__} {str(request)[:40]!r}",
)
def test_what_says_more_is_left_alone(
    single_keys: SingleKeys, request_: pb.RangeRequest | pb.PutRequest
) -> None:
    """Also what makes no sense: others know what to say to that."""
    take = single_keys.range if isinstance(request_, pb.RangeRequest) else single_keys.put
    assert not take(request_.SerializeToString(), Asker())


def test_a_request_that_is_none_is_left_alone(single_keys: SingleKeys) -> None:
    """It begins like one."""
    assert not single_keys.range(b"\x0a\x05abc", Asker())
    assert not single_keys.put(b"\x0a\x01a\x12\x05bc", Asker())


def test_who_is_alone_is_left_alone(single_keys: SingleKeys, node: Node) -> None:
    """A greenlet has its answer sooner, if the node has to do more than to look it up."""
    node.serves_one = True
    assert single_keys.range(pb.RangeRequest(key=b"a").SerializeToString(), Asker())
    assert not single_keys.put(pb.PutRequest(key=b"a", value=b"1").SerializeToString(), Asker())


def test_refusals_are_etcds(
    single_keys: SingleKeys, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For reads, for writes, and for those that are one too many."""
    reader, writer, another = Asker(), Asker(), Asker()
    monkeypatch.setattr(node.replica, "read", lambda waiter, **_: waiter.resolve(NoLeader("")))
    assert single_keys.range(pb.RangeRequest(key=b"a").SerializeToString(), reader)
    put = pb.PutRequest(key=b"a", value=b"1").SerializeToString()
    monkeypatch.setattr(node.replica, "write", lambda *asked: asked[2].resolve(NoLeader("")))
    assert single_keys.put(put, writer)

    def refuse(*_: object) -> None:
        raise Overloaded("")

    monkeypatch.setattr(node.replica, "write", refuse)
    assert single_keys.put(put, another)
    codes = []
    for asker in (reader, writer, another):
        with pytest.raises(EtcdError) as refused:
            asker.hear()
        codes.append(refused.value.code)
    assert codes == [Code.UNAVAILABLE, Code.UNAVAILABLE, Code.RESOURCE_EXHAUSTED]
