"""Describes the routes that manage members and the leader, and ``/snapshot``."""

from __future__ import annotations

from anchor.api.openapi import common
from anchor.api.openapi.common import (
    BINARY,
    array,
    body,
    content,
    done,
    flag,
    operation,
    parameter,
    problem,
    record,
    ref,
    response,
    strict,
    text,
)

_ID = text("The member's `--id`.", pattern="^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")
_HOST_AND_PORT = r"^([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.%]{2,64}\]):[0-9]{1,5}$"
_NEW = {"id": "node4", "addr": "127.0.0.1:9004"}
_MEMBERS = array(ref("MemberRequest"), "At least one must be a voter.", minItems=1)
_LEADER = content(ref("Leader"), {"leader_id": "node1", "http_address": "10.0.0.1:8001", "term": 3})
_ERRORS = {
    409: problem("The change conflicts with the members or another change, or risks the quorum."),
    **common.BODY_ERRORS,
    **common.WRITE_ERRORS,
    504: problem("`timeout` or `commit_unknown`: the change may still take effect."),
}
_NOT_THERE = problem("`unreachable`, `wrong_node` or `unsupported_protocol`, for an address.")
_NO_MEMBER = problem("`not_a_member`: there is no member with this id.")

PATHS = {
    "/members": {
        "get": operation(
            "listMembers",
            "List the members that this node knows.",
            {200: response("The node's configuration.", content(ref("Members")))},
        ),
        "post": operation(
            "replaceMembers",
            "Replace the members. The leader dials each new address. The body may also be the "
            "list `members` alone.",
            {200: done("Exactly these are the members."), 422: _NOT_THERE, **_ERRORS},
            request_body=body(
                content(
                    ref("MemberChange"),  # Java's generator fails on a union with the bare list.
                    {"members": [{"id": "node1", "addr": "127.0.0.1:9001"}, _NEW]},
                )
            ),
        ),
    },
    "/join": {
        "post": operation(
            "addMember",
            "Add a running node to the cluster. The leader dials its address.",
            {200: done("The node is a member."), 422: _NOT_THERE, **_ERRORS},
            request_body=body(content(ref("MemberRequest"), _NEW)),
        )
    },
    "/remove": {
        "post": operation(
            "removeMember",
            "Remove a member.",
            {200: done("The node is not a member, or never was.", "X-Removed"), **_ERRORS},
            request_body=body(content(strict({"id": _ID}), {"id": "node4"})),
        )
    },
    "/members/{member_id}/promote": {
        "post": operation(
            "promoteMember",
            "Make a learner a voter, once it has caught up.",
            {200: done("The member is a voter."), 404: _NO_MEMBER, **_ERRORS},
            (parameter("path", "member_id", _ID, "node4"),),
        )
    },
    "/leader": {
        "get": operation(
            "getLeader",
            "Name the leader that this node knows.",
            {200: response("The leader.", _LEADER), 503: common.CLUSTER_ERRORS[503]},
        ),
        "post": operation(
            "transferLeadership",
            "Transfer the leadership. Without an id, any other voter takes over.",
            {
                200: response("The new leader.", _LEADER),
                404: _NO_MEMBER,
                422: problem("`not_a_voter`: only a voter can lead."),
                **_ERRORS,
            },
            request_body=body(content(strict({"id?": _ID}), {"id": "node1"}), required=False),
        ),
    },
    "/backup/confirm": {
        "post": operation(
            "confirmBackupLocation",
            "Accept, on all members, that the backup location no longer has the earlier backups, "
            "or that a restored cluster stops encrypting them.",
            {
                200: response(
                    "The members that had found the location changed.",
                    content(record({"confirmed": array(text()), "missing": common.MISSING})),
                )
            },
        )
    },
    "/snapshot": {
        "get": operation(
            "downloadBackup",
            "Download a backup of all data. `anchor.pyz snapshot restore` reads it.",
            {
                200: response(
                    "The backup, chunked. A response that lacks the last chunk is incomplete.",
                    content(text(format="binary"), None, BINARY),
                    *("Content-Disposition", "X-Consistency", *common.RAFT_HEADERS[1:]),
                ),
                **common.CLUSTER_ERRORS,
            },
            (common.CONSISTENCY,),
        )
    },
}

SCHEMAS = {
    "MemberRequest": strict(
        {
            "id": _ID,
            "addr": text("Its peer address, as `host:port`.", pattern=_HOST_AND_PORT),
            "http_addr?": text("Its client address, until it restarts.", pattern=_HOST_AND_PORT),
            "voter?": flag("False adds a learner.", default=True),
        }
    ),
    "MemberChange": strict(
        {
            "members": _MEMBERS,
            "force?": flag("Allows it even if no quorum of the new voters is up."),
        }
    ),
}
