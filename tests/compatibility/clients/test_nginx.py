"""A node behind a real nginx, and curl on its own TLS port."""

import random
import ssl
import subprocess
from contextlib import closing
from types import SimpleNamespace

import grpc
import pytest

from tests.support.cluster.processes import Cluster
from tests.support.etcd.client_programs import read_line, running_etcdctl
from tests.support.etcd.lock_clients import GrpcClient, JsonClient, await_queue, enqueue
from tests.support.ports import free_ports
from tests.support.programs.proxies import running_nginx
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system

CONFIGURATION = """
    client_max_body_size 0;
    upstream anchor { server 127.0.0.1:%(node)d; keepalive 4; }
    server {
        listen 127.0.0.1:%(grpc)d http2;
        location / {
            grpc_pass grpcs://anchor;
            grpc_set_header token %(token)s;
            grpc_read_timeout 1h;
        }
    }
    server {
        listen 127.0.0.1:%(http)d;
        location / {
            proxy_pass https://127.0.0.1:%(node)d;
            proxy_http_version 1.1;
            proxy_set_header Authorization "Bearer %(token)s";
        }
    }
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("nginx")
    pki = create_pki(directory / "pki", "node1")
    token = (pki / "admin.token").read_text().strip()
    cluster = Cluster(directory, 1, "--secure", str(pki / "node1"))
    (node,) = cluster.nodes
    node.tls_context, node.token = ssl.create_default_context(cafile=pki / "ca.crt"), token
    grpc_port, http_port = free_ports(2)
    values = {"node": node.http_port, "grpc": grpc_port, "http": http_port, "token": token}
    with running_nginx(directory, grpc_port, CONFIGURATION % values), cluster:
        cluster.start()
        yield SimpleNamespace(
            grpc=f"127.0.0.1:{grpc_port}",
            http=f"127.0.0.1:{http_port}",
            url=f"https://localhost:{node.http_port}",
            curl=["curl", "-sS", "--cacert", pki / "ca.crt", "--oauth2-bearer", token],
        )
    assert "Traceback" not in cluster.logs()


@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip])
def test_grpc_calls_of_all_sizes_pass(site, compression):
    with closing(GrpcClient(site.grpc, compression=compression)) as client:
        for size in (1, 20_000, 500_000):
            value = random.randbytes(size).hex().encode()
            client.call("put", key=b"k", value=value)
            assert client.call("range", key=b"k").kvs[0].value == value
        with pytest.raises(Exception, match="key is not provided"):
            client.call("put")


def test_etcdctl_watches(site):
    with closing(GrpcClient(site.grpc)) as client:
        start = client.call("put", key=b"watched", value=b"1").header.revision
        with running_etcdctl(site.grpc, "watch", "watched", "--rev", str(start)) as watching:
            assert [read_line(watching) for _ in range(3)] == ["PUT", "watched", "1"]
            client.call("put", key=b"watched", value=b"2")
            assert [read_line(watching) for _ in range(3)] == ["PUT", "watched", "2"]


@pytest.mark.parametrize("api", ["grpc", "http"])
def test_cancellation_of_a_lock_call_reaches_the_node(site, api):
    name = api.encode()
    with closing((GrpcClient if api == "grpc" else JsonClient)(getattr(site, api))) as client:
        held = client.call("lock", name=name)
        cancelled, waiting = enqueue(client, name), enqueue(client, name)
        cancelled.cancel()
        await_queue(client, name, 2)
        client.call("unlock", key=held.key)
        assert [waiting.result().key] == client.keys(name)


@pytest.mark.parametrize(("options", "version"), [([], b"2"), (["--http1.1"], b"1.1")])
def test_curl_uses_the_http_api_with_either_protocol(site, options, version):
    def curl(path, *arguments, body=None):
        command = [*site.curl, *options, "-w", " %{http_code} %{http_version}", *arguments]
        result = subprocess.run(
            [*command, site.url + path], input=body, stdout=subprocess.PIPE, timeout=60, check=True
        )
        content, status, used = result.stdout.rsplit(b" ", 2)
        assert used == version
        return int(status), content

    value = random.randbytes(1 << 20)
    assert curl("/kv/curl", "-T", "-", body=value)[0] in {200, 201}
    assert curl("/kv/curl") == (200, value)
    assert curl("/kv/curl", "--data-binary", "@-", body=value * 3)[0] == 413
    assert curl("/kv/curl", "--head")[0] == 200
    assert curl("/v3/kv/range", "-d", '{"key": "YQ=="}')[0] == 200
    assert curl("/metrics")[0] == curl("/snapshot")[0] == 200
    curl("/kv/event", "-d", "seen")
    command = [*site.curl, *options, "-N", f"{site.url}/watch?prefix=event&since=1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as watching:
        try:
            assert any(b'"seen"' in line for line in watching.stdout)
        finally:
            watching.kill()
