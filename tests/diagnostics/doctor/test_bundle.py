"""The support bundle is complete, and has no values and no secrets."""

import base64
import io
import json
import stat
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from anchor.cli.commands.monitor.support_bundle import redact
from anchor.security.users import new_token as random_token
from tests.support.cli.processes import run
from tests.support.cluster.processes import Cluster
from tests.support.cluster.secure import make_secure, new_token, request_as
from tests.support.diagnostics.fixing import doctor, wait_for
from tests.support.ports import free_ports
from tests.support.security.pki import create_pki
from tests.support.waiting import eventually

MEMBER_FILES = ("status.json", "settings.json", "report.json", "events.json", "metrics.txt")


def files_in(content):
    with tarfile.open(fileobj=io.BytesIO(content)) as bundle:
        return {each.name.partition("/")[2]: bundle.extractfile(each).read() for each in bundle}


class _DenyingS3(BaseHTTPRequestHandler):
    """Quotes the credentials in its error, as S3 does."""

    def do_GET(self):
        body = f"<Error><Code>AccessDenied</Code><Message>{self.headers}</Message></Error>".encode()
        self.send_response(403)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_DELETE = do_GET  # noqa: N815 - the base class's names


@pytest.fixture
def s3_url():
    with HTTPServer(("127.0.0.1", 0), _DenyingS3) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.system
def test_a_bundle_has_every_member_and_no_planted_secret(tmp_path, s3_url):
    certificates = create_pki(tmp_path / "secure", "node1", "node2", "node3")
    (backups := tmp_path / "backups").mkdir()
    (witness_token := tmp_path / "witness.token").write_text("planted-witness-token")
    witness_token.chmod(0o600)
    witness = ("--witness=s3://bucket/witness", f"--witness-token-file={witness_token}")
    witness += (f"--witness-hosts={s3_url.removeprefix('http://')}",)
    cluster = Cluster(tmp_path, 3, "--slow-threshold", "1ms", *witness)
    one, two, three = cluster.nodes
    leaking = "sh -c 'echo planted-output; exit 1' planted-argument"
    archive_to = ("--backup-continuous", "--backup-to")  # other backups have a low priority
    make_secure(one, certificates, *archive_to, str(backups), "--backup-then", leaking)
    make_secure(two, certificates, *archive_to, "s3://bucket/anchor")
    make_secure(three, certificates)
    s3 = {
        "AWS_ACCESS_KEY_ID": "planted-key-id",
        "AWS_SECRET_ACCESS_KEY": "planted-secret-key",
        "AWS_SESSION_TOKEN": "planted-session-token",
        "AWS_ENDPOINT_URL": s3_url,
    }
    try:
        for node in cluster.nodes:
            node.start(**s3)
        cluster.wait_until_healthy()
        secrets = plant_secrets(one, certificates)
        wait_for(one, "backups", "fail", "on node1")
        wait_for(one, "backups", "fail", "on node2")
        wait_for(one, "witness", "warn", "has not been added yet: ")
        assert b"planted-output" in one.request("GET", "/status")[2]
        assert b"planted-password" not in one.request("GET", "/events")[2]
        assert b"planted" not in one.request("GET", "/doctor?reports=true")[2]

        path = tmp_path / "bundle.tar.gz"
        flags = ("--ca", certificates / "ca.crt", "--token-file", certificates / "admin.token")
        done = doctor([one], "--json", "--bundle", path, *flags, **s3)
        files = files_in(path.read_bytes())
        assert (done.returncode, stat.S_IMODE(path.stat().st_mode)) == (1, 0o600)
        assert json.loads(files["doctor.json"]) == json.loads(done.stdout)
        assert json.loads(files["manifest.json"])["errors"] == {}
        assert files.keys() >= {"members.json", "du.json", "top.json", "slow.json"}
        for node in cluster.nodes:
            assert files.keys() >= {f"members/{node.node_id}/{name}" for name in MEMBER_FILES}
            assert f'id="{node.node_id}"'.encode() in files[f"members/{node.node_id}/metrics.txt"]
        assert b"visible-key" in files["du.json"]
        assert b"s3://bucket/anchor" in files["members/node2/settings.json"]
        assert [(name, each) for name in files for each in secrets if each in files[name]] == []

        # Without a quorum, and to standard output.
        two.kill()
        three.kill()
        eventually("the leader is lost", lambda: one.status()["leader_id"] is None)
        files = files_in(doctor([one], "--bundle", "-", *flags).stdout)
        errors = json.loads(files["manifest.json"])["errors"]
        assert errors.keys() == {"members/node2", "members/node3"}
        assert files.keys() >= {"du.json", *(f"members/node1/{name}" for name in MEMBER_FILES)}
    finally:
        print(cluster.logs())
        cluster.kill_all()


def plant_secrets(node, certificates):
    """Send secrets wherever a client can put one, and return all that must stay out."""
    token = eventually(
        "users can be added",
        lambda: (
            request_as(node, node.token, "GET", "/users") == 200 and new_token(node, "app", "app/")
        ),
    )["token"]
    value = b"planted-value" * 100_000
    assert node.request("PUT", "/kv/app/visible-key", value, {"X-Message": "planted"})[0] == 200
    assert node.request("PUT", f"/kv/app/{token}", b"planted-value")[0] == 200
    assert request_as(node, token, "PUT", "/kv/forbidden", "planted-value") == 403
    assert request_as(node, "planted-token", "GET", "/kv/app/visible-key") == 401
    user = json.dumps({"name": "etcd", "password": "planted-password"}).encode()
    assert node.request("POST", "/v3/auth/authenticate", user)[0] >= 400
    assert node.request("POST", "/users/other", b'{"password": "planted-password"}')[0] == 400
    session = json.loads(node.request("POST", "/sessions", b"{}")[2])["session"]
    node.request("POST", f"/sessions/{session}/keepalive", b"{}")
    keys = [path.read_bytes().splitlines()[1] for path in certificates.rglob("*.key")]
    admin_hash = (certificates / "admin.hash").read_text().strip()
    texts = (token, node.token, session, admin_hash, "planted", "PRIVATE KEY")
    return [*keys, *map(str.encode, texts), base64.b64encode(value[:12])]


@pytest.mark.system
def test_a_bundle_is_written_even_if_no_node_responds(tmp_path):
    endpoint = f"127.0.0.1:{free_ports(1)[0]}"
    arguments = ("doctor", "--timeout", "200ms", "--endpoints", endpoint, "--bundle")
    assert run(*arguments, str(tmp_path / "bundle")).returncode == 1
    files = files_in((tmp_path / "bundle").read_bytes())
    assert list(json.loads(files["manifest.json"])["errors"]) == [endpoint]

    done = run(*arguments, str(tmp_path / "missing" / "bundle"))
    assert done.returncode == 1
    assert b"cannot write" in done.stderr


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"key/{random_token()}A/rest", "key/***/rest"),
        ("https://user:pass@word@example.com/a", "https://***@example.com/a"),
        ("a AGE-SECRET-KEY-1ABC b", "a *** b"),
        ("id AKIA0123456789ABCDEF", "id ***"),
        ("a -----BEGIN EC PRIVATE KEY-----\nabc", "a ***"),
        ("the post-backup command failed: sh: x\ny", "the post-backup command failed: ***"),
        ("anchor_network_peer_round_trip_time_seconds_bucket_count", None),
        ("s3://bucket/a@b https://host:8001/kv", None),
        ("key/eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln-_A/rest", "key/***/rest"),
    ],
    ids=range(9),
)
def test_secrets_are_removed_from_any_text(text, expected):
    assert redact({text: [text, 1]}) == {expected or text: [expected or text, 1]}


def test_audit_events_keep_the_request_and_its_result_but_not_its_body():
    event = {"kind": "audit", "message": 'admin at ::1: POST /users/a {"x": "y: 1"}: 400'}
    assert redact(event)["message"] == "admin at ::1: POST /users/a ***: 400"
    event = {"kind": "audit", "message": "admin at ::1: DELETE /users/a: 200"}
    assert redact(event) == event
