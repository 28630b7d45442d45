"""Issuers in a cluster that has a member of 0.9.0, or goes back to that release."""

import json

import pytest

from tests.cluster.harness.secure import make_secure, request_as
from tests.cluster.processes import Cluster
from tests.diagnostics.doctor.fixing import wait_for
from tests.released.running import restart
from tests.released.versions import VERSION_0_9
from tests.security.issuer_server import running_issuer
from tests.security.pki import create_pki


@pytest.mark.parametrize("released", [VERSION_0_9], ids=str)
def test_an_old_member_delays_an_issuer_and_ignores_its_records(tmp_path, sources):
    pki = create_pki(tmp_path / "secure", "node1", "node2")
    cluster = Cluster(tmp_path, 2)
    new, other = cluster.nodes
    other.sources = sources
    for node in cluster.nodes:
        make_secure(node, pki)

    def run(node, version):
        restart(node, version)
        cluster.wait_until_healthy()

    with running_issuer(tmp_path / "issuer") as issuer:
        settings = {"url": issuer.url, "audiences": ["anchor"], "ca": issuer.ca_file.read_text()}

        def add():
            return new.request("PUT", "/issuers/corp", json.dumps(settings).encode())

        def statuses():
            token = issuer.signer.token()
            return [request_as(node, token, "GET", "/users") for node in cluster.nodes]

        try:
            cluster.start()
            assert b"node2: it runs an older version" in add()[2]
            run(other, None)
            assert add()[0] == 200
            assert new.request("POST", "/users/corp:ann", b'{"grant": {"admin": true}}')[0] == 200
            assert statuses() == [200, 200]

            run(other, sources)
            assert statuses() == [200, 401]
            wait_for(new, "issuers", "warn", "node2 is too old")
            assert new.request("DELETE", "/issuers/corp")[0] == 200
            run(new, sources)
            assert statuses() == [401, 401]
            assert new.request("POST", "/users/bob/tokens")[0] == 201
            assert new.request("GET", "/snapshot")[0] == 200

            for node in cluster.nodes:
                run(node, None)
            assert (add()[0], statuses()) == (200, [200, 200])
        finally:
            print(cluster.logs())
            cluster.kill_all()
