"""Both JSON APIs reject a revision that has lost digits, and accept all other numbers."""

from decimal import Decimal

import pytest

from anchor.api.http.body import parse_json
from anchor.api.http.responses import Problem
from anchor.etcd import etcd_pb2 as pb
from anchor.etcd.gateway.decoding import RoundedRequestError, parse_request
from anchor.etcd.gateway.paths import PATHS
from anchor.node.monitoring.limit_monitor import ROUNDING_SECONDS, LimitMonitor

FIELDS = [
    ("kv/range", '{"revision": %s}'),
    ("kv/range", '{"min_mod_revision": %s}'),
    ("kv/range", '{"maxModRevision": %s}'),
    ("kv/range", '{"min_create_revision": %s}'),
    ("kv/range", '{"max_create_revision": %s}'),
    ("kv/txn", '{"compare": [{"mod_revision": %s}]}'),
    ("kv/txn", '{"compare": [{"createRevision": %s}]}'),
    ("kv/txn", '{"failure": [{"request_range": {"revision": %s}}]}'),
    ("kv/compaction", '{"revision": %s}'),
    ("watch", '{"create_request": {"start_revision": %s}}'),
    ("maintenance/hashkv", '{"revision": %s}'),
    ("election/proclaim", '{"leader": {"rev": %s}}'),
    ("election/resign", '{"leader": {"rev": %s}}'),
]
EXACT = ["220923456789010", "220923456789010.0", "2.20923456789012e+14", "2.209234567890e13"]
BOUNDS = ["1e3", "1e14", "1e+15", "9.007199254741e+15", "9e18"]


@pytest.mark.parametrize("number", ["2.2092345678901e+14", "2.21E14", "1.0000010000001e+15"])
def test_a_rounded_revision_is_rejected(number):
    for path, body in FIELDS:
        with pytest.raises(RoundedRequestError, match="send all digits"):
            parse_request(PATHS[path].request_type, (body % number).encode())
    with pytest.raises(Problem, match="send all digits"):
        parse_json(number.encode())


@pytest.mark.parametrize("number", EXACT + BOUNDS)
def test_exact_revisions_and_round_bounds_are_accepted(number):
    value = int(Decimal(number))
    for path, body in FIELDS:
        request = parse_request(PATHS[path].request_type, (body % number).encode())
        assert f": {value}\n" in str(request)
    assert parse_json(number.encode()) == value


def test_a_client_may_round_the_lease_id_that_it_chooses():
    request = parse_request(pb.LeaseGrantRequest, b'{"ID": 1.7987654321012e+15}')
    assert request.ID == 1_798_765_432_101_200


def test_a_rounding_client_is_logged_once_and_reported_until_it_stops(caplog):
    now = 1.0
    monitor = LimitMonitor(lambda: now)
    assert monitor.rounding_client() is None
    for _ in range(3):
        monitor.record_rounded_watch("10.0.0.7", "why")
    assert (monitor.rounding_client(), len(caplog.records)) == ("10.0.0.7", 1)
    now += ROUNDING_SECONDS
    assert monitor.rounding_client() is None
