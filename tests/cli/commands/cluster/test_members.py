"""What ``member remove`` says about the certificate of the removed node."""

from types import SimpleNamespace

import pytest

from anchor.cli.commands.cluster.members import remove
from anchor.client import Client, Unreachable


class SlowCluster(Client):
    """Removes a member, but responds too late to every probe."""

    def members(self, *_, **__):
        raise Unreachable("no response in time")

    administer = members

    def remove(self, member_id):
        self.removed = member_id


@pytest.mark.parametrize("scheme", ["https", "http"])
def test_a_slow_cluster_with_tls_does_not_hide_the_warning(scheme, capfd):
    with SlowCluster(f"{scheme}://127.0.0.1:1") as client:
        assert remove(client, SimpleNamespace(operands=["n3"])) == 0
    assert client.removed == "n3"
    notes = capfd.readouterr().err
    for note in ("n3 now needs 'member add'", "the certificate of n3 stays valid"):
        assert (note in notes) is (scheme == "https")
