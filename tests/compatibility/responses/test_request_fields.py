"""No field of etcd's requests is ignored. Protobuf would silently drop one that is not declared."""

from __future__ import annotations

import ast
import re
import zlib
from pathlib import Path

import pytest
from google.protobuf.descriptor import Descriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from anchor.etcd import services
from anchor.etcd.methods import AUTH_METHODS, METHODS
from tests.support.etcd.servers import program

# The requests of etcd 3.7 and the messages within them, without Downgrade, which is refused.
NEWEST = """
RangeRequest key=1 range_end=2 limit=3 revision=4 sort_order=5 sort_target=6 serializable=7
    keys_only=8 count_only=9 min_mod_revision=10 max_mod_revision=11 min_create_revision=12
    max_create_revision=13
PutRequest key=1 value=2 lease=3 prev_kv=4 ignore_value=5 ignore_lease=6
DeleteRangeRequest key=1 range_end=2 prev_kv=3
RequestOp request_range=1 request_put=2 request_delete_range=3 request_txn=4
Compare result=1 target=2 key=3 version=4 create_revision=5 mod_revision=6 value=7 lease=8
    range_end=64
TxnRequest compare=1 success=2 failure=3
CompactionRequest revision=1 physical=2
HashRequest
HashKVRequest revision=1
SnapshotRequest
WatchRequest create_request=1 cancel_request=2 progress_request=3
WatchCreateRequest key=1 range_end=2 start_revision=3 progress_notify=4 filters=5 prev_kv=6
    watch_id=7 fragment=8
WatchCancelRequest watch_id=1
WatchProgressRequest
LeaseGrantRequest TTL=1 ID=2
LeaseRevokeRequest ID=1
LeaseKeepAliveRequest ID=1
LeaseTimeToLiveRequest ID=1 keys=2
LeaseLeasesRequest
MemberAddRequest peerURLs=1 isLearner=2
MemberRemoveRequest ID=1
MemberUpdateRequest ID=1 peerURLs=2
MemberListRequest linearizable=1
MemberPromoteRequest ID=1
DefragmentRequest
MoveLeaderRequest targetID=1
AlarmRequest action=1 memberID=2 alarm=3
StatusRequest
AuthEnableRequest
AuthDisableRequest
AuthStatusRequest
AuthenticateRequest name=1 password=2
AuthUserAddRequest name=1 password=2 options=3 hashedPassword=4
AuthUserGetRequest name=1
AuthUserDeleteRequest name=1
AuthUserChangePasswordRequest name=1 password=2 hashedPassword=3
AuthUserGrantRoleRequest user=1 role=2
AuthUserRevokeRoleRequest name=1 role=2
AuthRoleAddRequest name=1
AuthRoleGetRequest role=1
AuthUserListRequest
AuthRoleListRequest
AuthRoleDeleteRequest role=1
AuthRoleGrantPermissionRequest name=1 perm=2
AuthRoleRevokePermissionRequest role=1 key=2 range_end=3
UserAddOptions no_password=1
Permission permType=1 key=2 range_end=3
LockRequest name=1 lease=2
UnlockRequest key=1
CampaignRequest name=1 lease=2 value=3
LeaderKey name=1 key=2 rev=3 lease=4
LeaderRequest name=1
ResignRequest leader=1
ProclaimRequest leader=1 value=2
"""
UNREAD = {
    "Compare.create_revision",  # These are read by the name of the comparison's target.
    "Compare.mod_revision",
    "Compare.version",
    "WatchRequest.progress_request",  # It has no content, so only its presence is tested.
}


def declared_fields() -> dict[str, dict[str, int]]:
    """Return the field numbers of every message that can occur in a request to anchor."""
    found: dict[str, dict[str, int]] = {}

    def visit(message: Descriptor) -> None:
        if message.name not in found:
            found[message.name] = {field.name: field.number for field in message.fields}
            for field in message.fields:
                if field.message_type is not None:
                    visit(field.message_type)

    for path, method in (METHODS | AUTH_METHODS).items():
        if not path.startswith("/grpc.health"):
            visit(method.request_type.DESCRIPTOR)
    return found


def test_every_field_of_the_newest_etcd_is_declared() -> None:
    rows = map(str.split, re.split(r"\n(?=\w)", NEWEST.strip()))
    assert declared_fields() == {
        name: {field: int(number) for field, number in (each.split("=") for each in fields)}
        for name, *fields in rows
    }


def test_every_declared_field_is_read_by_a_service() -> None:
    """This goes by the field's name, so it notices a new name that nothing uses."""
    read = {
        node.attr
        for path in Path(services.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute)
    }
    unread = {
        f"{message}.{field}"
        for message, fields in declared_fields().items()
        for field in fields.keys() - read
    }
    assert unread <= UNREAD


@pytest.mark.system
def test_every_field_that_the_etcd_program_describes_is_declared() -> None:
    """A Go program contains the descriptors of its .proto files, each compressed with gzip."""
    binary, theirs = Path(program("etcd")).read_bytes(), {}
    for found in re.finditer(rb"\x1f\x8b\x08\0\0\0\0\0\x02\xff", binary):
        content = zlib.decompressobj(31).decompress(binary[found.start() : found.end() + 100_000])
        file = FileDescriptorProto.FromString(content)
        if file.package in {"etcdserverpb", "authpb", "v3lockpb", "v3electionpb"}:
            for message in file.message_type:
                theirs[message.name] = {field.name: field.number for field in message.field}
    ours = declared_fields()
    assert {name: theirs[name] for name in ours} == ours
