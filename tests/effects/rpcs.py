"""The rows of etcd's RPCs, which must behave as in etcd. A request is the message's fields."""

import grpc

from anchor.conventions.numeric_id import numeric_id
from anchor.etcd import etcd_pb2 as pb
from tests.effects.cases import GONE, NOTHING, Row, does, fails

NO_ROW = {
    "authenticate", "lease_keep_alive",  # They change no key, file or permission.
    "alarm", "defragment", "move_leader",  # the same
}  # fmt: skip


def logs_in(name, password):
    def check(world, _output):
        try:
            world.caller.grpc("authenticate", pb.AuthenticateRequest(name=name, password=password))
        except grpc.RpcError:
            return False
        return True

    return check


POOL_5 = {"key": b"app/pool", "value": b"5"}
PROD = {"key": b"prod/", "range_end": b"prod0"}
WRITE_APP = {"permType": "WRITE", "key": b"app/", "range_end": b"app0"}
NODE = {"ID": numeric_id("node1")}
HOLDER = {"name": b"held", "key": b"held/7", "rev": "$before", "lease": 7}
NO_KEY, NO_USER, NO_ROLE = "key is not provided", "user name not found", "role name not found"
NO_LEASE, NO_MEMBER = "lease not found", "member not found"

ROWS = {
    "put": Row(
        fails({}, NO_KEY),
        fails(POOL_5 | {"lease": 8}, NO_LEASE),
        does(POOL_5, {"key app/pool": "5"}),
    ),
    "delete_range": Row(
        fails({}, NO_KEY),
        does({"key": b"app/pol"}, NOTHING),
        does(PROD, {"key prod/pool": GONE}),
    ),
    "txn": Row(
        does({}, NOTHING),
        fails(
            {"success": [{"request_put": POOL_5}, {"request_put": {"key": b"k", "lease": 8}}]},
            NO_LEASE,
        ),
        does({"success": [{"request_put": POOL_5}]}, {"key app/pool": "5"}),
    ),
    "compact": Row(
        fails({}, "compacted", after=["compact --to $before --yes"]),
        fails({"revision": 1 << 40}, "future revision"),
        does({"revision": "$last"}, {"history": "from $last"}),
    ),
    "lease_grant": Row(
        does({}, NOTHING),  # opens a lease with a random ID and the shortest TTL
        does({"ID": 8, "TTL": 600}, {"lease 8": "open"}),
        fails({"ID": 7, "TTL": 600}, "already exists"),
    ),
    "lease_revoke": Row(
        fails({}, NO_LEASE),
        fails({"ID": 8}, NO_LEASE),
        does({"ID": 7}, {"lease 7": GONE, "key held/7": GONE}),
    ),
    "lock": Row(
        does({"lease": 7}, {"key /7": ""}),
        fails({"name": b"free", "lease": 8}, NO_LEASE),
        does({"name": b"held", "lease": 7}, {"passing held/7": ""}),  # It is the holder.
    ),
    "unlock": Row(
        fails({}, NO_KEY),
        does({"key": b"held/8"}, NOTHING),
        does({"key": b"held/7"}, {"key held/7": GONE}),
    ),
    "campaign": Row(
        does({"lease": 7}, {"key /7": ""}),
        fails({"name": b"free", "lease": 8}, NO_LEASE),
        does({"name": b"held", "lease": 7, "value": b"new"}, {"key held/7": "new"}),
    ),
    "proclaim": Row(
        fails({}, "leader"),
        fails({"leader": HOLDER | {"key": b"held/8"}, "value": b"new"}, "not leader"),
        does({"leader": HOLDER, "value": b"new"}, {"key held/7": "new"}),
    ),
    "resign": Row(
        fails({}, "leader"),
        does({"leader": HOLDER | {"key": b"held/8"}}, NOTHING),
        does({"leader": HOLDER}, {"key held/7": GONE}),
    ),
    "member_add": Row(
        fails({}, "URL"),
        fails({"peerURLs": ["$address"]}, "URL"),
        fails({"peerURLs": ["https://$address"]}, "already exist"),
    ),
    "member_remove": Row(
        fails({}, NO_MEMBER), fails({"ID": 1}, NO_MEMBER), fails(NODE, "last voter")
    ),
    "member_promote": Row(
        fails({}, NO_MEMBER), fails({"ID": 1}, NO_MEMBER), fails(NODE, "learner")
    ),
    "member_update": Row(
        fails({}, "URL"),
        fails({"ID": 1, "peerURLs": ["https://$address"]}, NO_MEMBER),
        does(NODE | {"peerURLs": ["https://$address"]}, NOTHING),
    ),
    # With --secure, authentication is always on. tests/etcd switches it on an open cluster.
    "auth_enable": Row(does({}, NOTHING), None, None),
    "auth_disable": Row(fails({}, "--secure"), None, None),
    "user_add": Row(
        fails({}, "name is empty"),
        does({"name": "an", "password": "pw"}, {"user an": ""}, check=logs_in("an", "pw")),
        fails({"name": "ann", "password": "pw"}, "already exists"),
    ),
    "user_delete": Row(
        fails({}, NO_USER),
        fails({"name": "an"}, NO_USER),
        does({"name": "ann"}, {"user ann": GONE, "tokens ann": GONE}),
    ),
    "user_change_password": Row(
        fails({}, NO_USER),
        fails({"name": "an", "password": "new"}, NO_USER),
        does({"name": "ann", "password": "new"}, NOTHING, check=logs_in("ann", "new")),
    ),
    "user_grant_role": Row(
        fails({}, NO_USER),
        fails({"user": "ann", "role": "opps"}, NO_ROLE),
        does({"user": "ann", "role": "ops"}, {"user ann": "read app/, role ops"}),
    ),
    "user_revoke_role": Row(
        fails({}, NO_USER),
        fails({"name": "cy", "role": "opps"}, "not granted"),
        does({"name": "cy", "role": "ops"}, {"user cy": ""}),
    ),
    "role_add": Row(
        fails({}, "name is empty"),
        does({"name": "opps"}, {"role opps": ""}),
        fails({"name": "ops"}, "already exists"),
    ),
    "role_delete": Row(
        fails({}, NO_ROLE),
        fails({"role": "opps"}, NO_ROLE),
        does({"role": "ops"}, {"role ops": GONE, "user cy": ""}),
    ),
    "role_grant_permission": Row(
        fails({"name": "ops"}, "permission not given"),
        fails({"name": "opps", "perm": WRITE_APP}, NO_ROLE),
        does({"name": "ops", "perm": WRITE_APP}, {"role ops": "read prod/, write app/"}),
    ),
    "role_revoke_permission": Row(
        fails({"role": "ops"}, "permission not given"),
        fails({"role": "ops", "key": b"prod/"}, "not granted"),
        does({"role": "ops"} | PROD, {"role ops": ""}),
    ),
}
