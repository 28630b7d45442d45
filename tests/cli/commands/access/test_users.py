"""``token`` and ``user`` as processes, against a node with TLS."""

from __future__ import annotations

import json
import re
import stat
import subprocess
import time
from collections.abc import Callable, Iterator
from subprocess import CompletedProcess

import pytest

from anchor.cli.commands.access.users import _format_last_use
from tests.support.api.serving import serving
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.security.issuers import FakeIssuer
from tests.support.security.pki import create_pki

pytestmark = pytest.mark.system


@pytest.fixture(scope="module")
def anchor(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[Callable[..., CompletedProcess[bytes]]]:
    """A function that runs the program, as the administrator unless ``token`` is given.

    ``script`` is a shell script that runs the program as ``"$@"``.
    """
    directory = create_pki(tmp_path_factory.mktemp("users") / "s", "node1")
    environ = {"TEST_SECURE": str(directory / "node1"), "TEST_USERS": "", "TEST_ADMIN": "root"}
    with serving(environ) as server:

        def run_as(
            *arguments: str,
            token: str = "root",  # noqa: S107
            script: str = "",
        ) -> CompletedProcess[bytes]:
            words = *arguments, f"--endpoints=localhost:{server.port}"
            variables = {"ANCHOR_CA": str(directory / "ca.crt"), "ANCHOR_TOKEN": token}
            if not script:
                return run(*words, **variables)
            command = ["sh", "-c", script, "sh", *COMMAND, *words]
            return subprocess.run(
                command, env=environment(**variables), capture_output=True, check=False
            )

        yield run_as


def test_token_can_be_created_used_listed_and_revoked(
    anchor: Callable[..., CompletedProcess[bytes]],
) -> None:
    created = anchor("token", "new", "billing", "--read", "app/", "--write", "app/billing/")
    assert created.returncode == 0
    token = created.stdout.decode().removesuffix("\n")
    assert len(token) == 50
    assert anchor("put", "app/billing/k", "v", token=token).returncode == 0
    assert anchor("get", "app/billing/k", token=token).stdout == b"v"
    rejected = anchor("put", "app/k", "v", token=token)
    assert rejected.returncode == 1
    assert b"no permission to write the key app/k" in rejected.stderr
    assert rejected.stderr.count(b"\n") == 1
    shown = anchor("user", "show", "billing").stdout
    assert shown == b"MAY    WHAT\nread   app/*\nwrite  app/billing/*\n"
    listed = anchor("token", "list").stdout.decode().splitlines()
    (line,) = [line for line in listed if " billing " in line]
    assert token not in line
    announced = f"anchor: the token has the ID {line.split()[0]} and never expires\n"
    assert created.stderr.decode() == announced
    assert anchor("token", "revoke", line.split()[0]).stdout == b"OK\n"
    assert anchor("get", "app/billing/k", token=token).returncode == 1


def test_the_list_shows_a_tokens_label_and_expiry(anchor):
    created = anchor("token", "new", "ci", "--ttl", "30d", "--label", "nightly build")
    listed = json.loads(anchor("token", "list", "--json").stdout)["tokens"]
    (token,) = [each for each in listed if each["user"] == "ci"]
    assert (token["label"], token["expires"] - token["created"]) == ("nightly build", 30 * 86_400)
    expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(token["expires"]))
    assert f"ID {token['id']} and expires at {expiry}" in created.stderr.decode()
    row = rf"{expiry} +not since \S+Z +0 +nightly build\n"
    assert re.search(row, anchor("token", "list").stdout.decode())
    assert anchor("token", "new", "ci", "--ttl", "0").returncode == 2


def test_user_can_be_granted_permissions_and_removed(
    anchor: Callable[..., CompletedProcess[bytes]],
) -> None:
    assert anchor("user", "grant", "ann", "--read", "a/", "--read-key", "k").stdout == b"OK\n"
    assert anchor("user", "revoke", "ann", "--read", "a/").stdout == b"OK\n"
    users = [line.split() for line in anchor("user", "list").stdout.decode().splitlines()]
    assert ["ann", "0", "read", "the", "key", "k"] in users
    missing = anchor("user", "grant", "ann")
    assert (missing.returncode, b"specify the permissions" in missing.stderr) == (2, True)
    assert anchor("user", "remove", "ann").stdout == b"OK\n"
    assert anchor("user", "show", "ann").returncode == 3


def test_compaction_permission_can_be_granted_and_revoked(
    anchor: Callable[..., CompletedProcess[bytes]],
) -> None:
    assert anchor("user", "grant", "apiserver", "--compact").stdout == b"OK\n"
    assert anchor("user", "show", "apiserver").stdout == b"MAY      WHAT\ncompact  the history\n"
    assert anchor("user", "revoke", "apiserver", "--compact").stdout == b"OK\n"
    assert b"compact" not in anchor("user", "show", "apiserver").stdout


@pytest.mark.parametrize(
    ("command", "flag", "pattern", "intended"),
    [
        ("token new star1", "--read", "app/*", "--read app/"),
        ("user grant star2", "--write", "*", "--write-all"),
        ("user grant star3", "--read-key", "a/*/b", "--read a/"),
    ],
)
def test_a_wildcard_causes_a_warning_that_names_the_prefix(
    anchor, command, flag, pattern, intended
):
    result = anchor(*command.split(), flag, pattern)
    (line,) = [each for each in result.stderr.decode().splitlines() if " the ID " not in each]
    assert (result.returncode, len(result.stdout.split())) == (0, 1)
    assert line.startswith(f"anchor: warning: {flag} '{pattern}': ")
    assert line.endswith(f"use {intended}")


def test_revoke_accepts_what_show_prints(anchor):
    anchor("user", "grant", "bo", "--read", "app/,x*,e\x1b", "--write-all", "--write-key", "k")
    rows = anchor("user", "show", "bo").stdout.decode().splitlines()[1:]
    assert len(rows) == 5
    flags = [f"--{action}={what}" for action, what in (row.split(maxsplit=1) for row in rows)]
    result = anchor("user", "revoke", "bo", *flags)
    assert (result.returncode, result.stderr) == (0, b"")
    assert anchor("user", "show", "bo").stdout == b"MAY  WHAT\n"


@pytest.mark.parametrize("command", ["token new", "user grant"])
@pytest.mark.parametrize("flag", ["--read", "--write", "--read-key", "--write-key"])
def test_an_empty_item_grants_nothing(anchor, command, flag):
    for values in [""], ["shop/,"], [",shop/"], ["a/,,b/"], ["shop/", ""]:
        result = anchor(*command.split(), "nobody", *(f"{flag}={each}" for each in values))
        assert (result.returncode, result.stdout) == (2, b""), values
        assert f"use {flag.removesuffix('-key')}-all".encode() in result.stderr
    assert anchor("user", "show", "nobody").returncode == 3


@pytest.mark.parametrize("spelling", [("--read", ""), ("--read-all",)])
def test_all_keys_are_granted_by_a_switch_and_also_revoked_as_an_empty_prefix(anchor, spelling):
    anchor("put", "any/key", "v")
    token = anchor("token", "new", f"all{len(spelling)}", "--read-all").stdout.decode().strip()
    assert anchor("get", "any/key", token=token).stdout == b"v"
    assert anchor("put", "any/key", "w", token=token).returncode == 1
    assert anchor("user", "revoke", f"all{len(spelling)}", *spelling).returncode == 0
    assert anchor("get", "any/key", token=token).returncode == 1


@pytest.mark.parametrize(
    ("script", "mode"),
    [
        ('"$@" > out', 0o600),
        ('echo old > out; "$@" > out', 0o600),
        (': > out; chmod 640 out; "$@" > out', 0o640),
        ('"$@" >> out', 0o644),
        ('{ echo log; "$@"; } > out', 0o644),
        ('"$@" | cat > out', 0o644),
    ],
)
def test_a_token_file_becomes_private_but_a_log_does_not(anchor, tmp_path, script, mode):
    result = anchor("token", "new", "filed", script=f"cd {tmp_path}; umask 022; {script}")
    assert result.returncode == 0, result.stderr
    assert "anchor_" in (tmp_path / "out").read_text()
    assert stat.S_IMODE((tmp_path / "out").stat().st_mode) == mode


def test_revoke_prefers_the_literal_prefix_and_says_what_remains(anchor):
    anchor("user", "grant", "cy", "--read", "app/,app/*")
    assert b"may still read app/*" in anchor("user", "revoke", "cy", "--read", "app/*").stderr
    assert anchor("user", "show", "cy").stdout == b"MAY   WHAT\nread  app/*\n"
    assert anchor("user", "revoke", "cy", "--read", "app/*").stderr == b""
    assert anchor("user", "revoke", "cy", "--read", "app/*").returncode == 1


@pytest.mark.parametrize(
    "line",
    [
        "user revoke typo --admin",
        "user revoke typo --read app/",
        "user remove typo",
        "user remove typo:ann",
        "user unblock typo",
        "token revoke 0123456789ab",
        "issuer remove typo",
    ],
)
def test_revoking_from_a_mistyped_name_fails_and_creates_nothing(anchor, line):
    result = anchor(*line.split())
    assert (result.returncode, result.stdout) == (3, b"")
    assert b"typo" not in anchor("user", "list").stdout


def test_revoke_succeeds_beside_an_overlapping_grant_and_names_it(anchor):
    anchor("user", "grant", "di", "--read=app/,app/secret/,app/secret/a/,apple/", "--write=app/")
    anchor("user", "grant", "di", "--read-key=app/,app/secret/k", "--state")
    result = anchor("user", "revoke", "di", "--read", "app/secret/")
    assert (result.returncode, result.stdout) == (0, b"OK\n")
    named = re.findall(r"di may still (.*) through another grant", result.stderr.decode())
    assert named == ["read app/*", "read app/secret/a/*", "read the key app/secret/k"]
    assert b"app/secret/*" not in anchor("user", "show", "di").stdout


def test_an_administrator_can_revoke_its_own_permission(anchor):
    token = anchor("token", "new", "a:self", "--admin").stdout.decode().strip()
    result = anchor("user", "revoke", "a:self", "--admin", token=token)
    assert (result.returncode, result.stderr) == (0, b"")


def test_an_issuer_is_added_used_and_removed(anchor, tmp_path):
    issuer = FakeIssuer()
    (keys := tmp_path / "keys.json").write_text(json.dumps(issuer.key_set))
    added = anchor("issuer", "add", "corp", issuer.url, "--audience=anchor", f"--keys={keys}")
    assert added.returncode == 0, added.stderr
    assert issuer.url.encode() in anchor("issuer", "list").stdout
    anchor("user", "grant", "corp/ops", "--write=ops/")
    ann, bob = (issuer.token(sub=name, groups=["ops"]) for name in ("Ann", "bob"))

    removed = anchor("user", "remove", "corp:ann")
    assert (removed.returncode, removed.stdout) == (0, b"OK\n")
    assert b"only if it is spelled exactly" in removed.stderr
    assert anchor("put", "ops/k", "v", token=ann).returncode == 0
    anchor("user", "grant", "corp:Ann", "--state", "--write=ops/k")
    assert anchor("user", "revoke", "corp:Ann", "--write=ops/k").stderr.endswith(
        b"corp:Ann may still write ops/* if it is in the group corp/ops\n"
    )
    unrecorded = anchor("user", "revoke", "corp:bob", "--admin")
    assert (unrecorded.returncode, unrecorded.stdout) == (3, b"")
    mistyped = anchor("user", "remove", "corp:ANN")
    assert (mistyped.returncode, mistyped.stdout) == (1, b"")
    assert b"corp:Ann is another name and keeps its access" in mistyped.stderr
    assert anchor("user", "remove", "corp:Ann").stderr == b""
    assert b"corp:Ann was removed" in anchor("put", "ops/k", "v", token=ann).stderr

    later = issuer.token(sub="Ann", groups=["ops"], iat=int(time.time()) + 5)
    assert b"user unblock corp:Ann" in anchor("put", "ops/k", "v", token=later).stderr
    rows = [line.split() for line in anchor("user", "list").stdout.decode().splitlines()]
    assert ["corp:Ann", "0", "nothing", "(blocked)"] in rows
    assert [anchor("user", "unblock", "corp:Ann").returncode for _ in range(2)] == [0, 3]
    assert anchor("put", "ops/k", "v", token=later).returncode == 0

    assert anchor("put", "ops/k", "v", token=bob).returncode == 0
    assert anchor("issuer", "remove", "corp").returncode == 0
    assert anchor("put", "ops/k", "v", token=bob).returncode == 1


def test_a_use_before_the_restart_of_a_member_keeps_its_time_and_address():
    usage = {"last_used": 60, "address": "10.0.0.7", "known_since": 120}
    assert _format_last_use(usage) == (
        "1970-01-01T00:01:00Z from 10.0.0.7, or later, but not since 1970-01-01T00:02:00Z"
    )
