"""The benchmark of service discovery runs, and notices a lost registration."""

import pytest

from anchor.client import Client
from tests.benchmarks.discovery import ROWS, RegistrationLostError, holding, main
from tests.support.cluster.processes import running_cluster
from tests.support.waiting import eventually

pytestmark = pytest.mark.extended


@pytest.mark.long
@pytest.mark.parametrize("row", ROWS)
def test_a_few_instances_pass_every_phase(row, capsys):
    main(["--only", row, "--instances=6", "--processes=2", "--ttl=5", "--stops=1"])
    output = capsys.readouterr().out
    assert output.count("6 instances held") == 3
    assert output.count("median") == 2


def test_a_registration_that_is_missing_or_has_returned_fails_the_run(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, Client(cluster.nodes[0].url) as client:
        with pytest.raises(RegistrationLostError, match="0 of 1"), holding(client, 1):
            pass
        with client.register("web", "web1:80", ttl=3) as registration:
            registration.wait_registered(60)
            failure = pytest.raises(RegistrationLostError, match="'delete': 1, 'put': 1")
            with failure, holding(client, 1):
                client.delete(registration.key)
                eventually("the key returns", lambda: list(client.items("services/")))
