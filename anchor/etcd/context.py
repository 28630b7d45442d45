"""This node, as all calls need it: what they are told by, and how long they may take."""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from typing import TYPE_CHECKING

from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.error_mapping import refusal_of
from anchor.etcd.errors import Code, EtcdError
from anchor.etcd.store import counts_revisions
from anchor.replica.errors import NodeError

if TYPE_CHECKING:
    from anchor.etcd.store import Store


@lru_cache(maxsize=256)
def number_of(name: str) -> int:
    """Give the number, 64 bits, by which etcd's clients know a member or a cluster; never 0."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), "big") or 1


class Member:
    """What the parts of the service share. ``timeout_seconds`` is how long a request may take."""

    def __init__(self, store: Store, timeout_seconds: float) -> None:
        self.store = store
        self.timeout_seconds = timeout_seconds

    def header(self, revision: int = 0) -> pb.ResponseHeader:
        """Begin an answer: with the revision that it is as of, or 0 for the store's now."""
        store = self.store
        return pb.ResponseHeader(
            cluster_id=number_of(store.cluster_id),
            member_id=number_of(store.member_id),
            revision=revision or store.revision,
            raft_term=store.term,
        )

    def count_revisions(self) -> None:
        """Raise an EtcdError if there can be none; afterwards there are.

        Call it first, in whatever says a revision or asks for one.
        """
        try:
            is_counted = counts_revisions(self.store, self.timeout_seconds)
        except NodeError as error:
            raise refusal_of(error) from None
        if not is_counted:
            raise EtcdError(
                Code.UNAVAILABLE, "a member is of a version that does not know etcd's API yet"
            )
