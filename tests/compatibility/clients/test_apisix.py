"""APISIX's requests, from real Lua, with the manual's configuration for a cluster with TLS."""

import pytest
import yaml

from tests.support.docs.recipes import running_three_hosts
from tests.support.etcd.lua import ALL_WORKED, run_configured_apisix

pytestmark = pytest.mark.system


def test_the_manuals_settings_and_token_suffice_on_every_node(tmp_path):
    with running_three_hosts(tmp_path) as (_, recipes):
        settings = yaml.safe_load(recipes.configuration("etcd", "APISIX", "apisix"))
        etcd, ca = settings["deployment"]["etcd"], settings["apisix"]["ssl"]
        assert len(etcd["host"]) == 3
        for url in etcd["host"]:
            login = etcd["user"], etcd["password"]
            assert run_configured_apisix(url, ca["ssl_trusted_certificate"], *login) == ALL_WORKED
