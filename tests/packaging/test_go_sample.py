"""The manual's settings let etcd's Go client use a cluster with TLS and tokens."""

from __future__ import annotations

import re

import pytest

from anchor.cli.usage import manual
from tests.packaging.shop import running_site
from tests.support.cluster.secure import new_token
from tests.support.programs.golang import build_program

pytestmark = [pytest.mark.system, pytest.mark.extended]

PROGRAM = """
package main

import (
    "context"
    "crypto/tls"
    "crypto/x509"
    "fmt"
    "os"
    "strings"

    clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
    ca, _ := os.ReadFile(os.Getenv("ANCHOR_CA"))
    roots := x509.NewCertPool()
    roots.AppendCertsFromPEM(ca)
    hosts, token := strings.Split(os.Getenv("ANCHOR_ENDPOINTS"), ","), os.Getenv("TOKEN")
    %s
    if err == nil {
        _, err = client.Put(context.Background(), "shop/greeting", "hello")
    }
    fmt.Println("error:", err)
}
"""


def test_the_sample_writes_as_its_user(tmp_path):
    (sample,) = re.findall(r"(?s)```go\n(.*?)```", (manual.DIRECTORY / "languages.md").read_text())
    (source := tmp_path / "sample").mkdir()
    (source / "main.go").write_text(PROGRAM % re.sub(r'"host(\d):8001"', r"hosts[\1-1]", sample))
    program = build_program(source)
    with running_site(tmp_path) as site:
        token = new_token(site.cluster.leader(), "shop", "shop/")["token"]
        site.start(program, TOKEN=token).shows("error: <nil>")
        assert [each.author for each in site.admin.log("shop/greeting")] == ["shop"]
