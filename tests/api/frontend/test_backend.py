"""The main process's responses to a frontend's batches, without any process."""

from __future__ import annotations

from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, cast

from anchor.api.frontend.backend import FrontendLink
from anchor.api.frontend.remote_store import STATE, WRITE, WRITE_RESULT
from anchor.fsm import Result, encode_delete, encode_put
from anchor.node.diagnostics.slow.log import SlowLog
from anchor.node.requests.request import Write
from anchor.replica.errors import CommitUnknown, DiskFull, PermissionsChanged
from tests.api.fakes import FakeStore
from tests.api.frontend.test_remote_store import PUT_DONE, RecordingChannel

if TYPE_CHECKING:
    from anchor.api.ipc.channel import Channel
    from anchor.node.requests.request import OnDone, Request

GROUPS = [[encode_put(b"a", b"v"), encode_delete(b"b")], [encode_put(b"a", b"w")]]
AUTHORS = [[b"ann", b"bob"], [b"cy"]]


class FullStore(FakeStore):
    """Completes every group with one outcome. Of single writes it accepts only deletions."""

    def __init__(self, group_outcome: object) -> None:
        super().__init__()
        self._group_outcome = group_outcome
        self.requests: list[Request] = []

    def submit(self, request: Request, on_done: OnDone) -> None:
        self.requests.append(request)
        if not isinstance(request, Write):
            on_done(self._group_outcome)
        elif request.key == b"a":
            on_done(DiskFull("no space"))
        else:
            on_done(Result(existed=True, create_index=7, mod_index=9, version=2, revision=5))


def responses_to_groups(group_outcome: object, access_version: int = 0) -> list[tuple[Any, ...]]:
    """Send two groups of writes, and return the responses that follow the node's state."""
    channel = RecordingChannel()
    link = FrontendLink(
        FullStore(group_outcome), cast("Channel", channel), authorizes=False, slow_log=SlowLog(0)
    )
    link.on_message(WRITE, 3, access_version, 5.0, GROUPS, AUTHORS)
    state, *responses = channel.messages
    assert state[0] == STATE
    assert {response[:2] for response in responses} == {(WRITE_RESULT, 3)}
    return [response[2:] for response in responses]


def test_the_results_of_a_group_are_forwarded_unchanged() -> None:
    outcome = SimpleNamespace(raw_results=[PUT_DONE])
    assert responses_to_groups(outcome) == [(0, 0, [PUT_DONE]), (1, 0, [PUT_DONE])]


def test_an_error_is_reported_for_every_write_of_a_group() -> None:
    error = "commit_unknown", "unknown"
    assert responses_to_groups(CommitUnknown("unknown")) == [(0, 0, [error] * 2), (1, 0, [error])]


def test_a_split_group_lets_a_deletion_through_on_a_full_disk() -> None:
    rejected = [("disk_full", "no space")]
    assert responses_to_groups(None) == [(0, 0, rejected), (0, 1, [PUT_DONE]), (1, 0, rejected)]


def test_the_writes_of_a_split_group_keep_their_authors() -> None:
    store = FullStore(None)
    link = FrontendLink(
        store, cast("Channel", RecordingChannel()), authorizes=False, slow_log=SlowLog(0)
    )
    link.on_message(WRITE, 3, 0, 5.0, GROUPS, AUTHORS)
    authors = [each.author for each in store.requests if isinstance(each, Write)]
    assert authors == [b"ann", b"bob", b"cy"]


def test_writes_authorized_with_other_permissions_are_rejected() -> None:
    responses = responses_to_groups(None, access_version=9)
    codes = [code for _, _, errors in responses for code, _ in errors]
    assert codes == [PermissionsChanged.code] * 3
