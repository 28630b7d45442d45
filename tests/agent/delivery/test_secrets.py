"""Only the delivered file or variable has a secret.

Each test plants a marker in encrypted values. Its fixture then searches the node's files, a backup,
the history with the rollout's records, and the clients' files, temporary files and outputs.
"""

import hashlib
import json
import subprocess
from base64 import b64decode
from contextlib import ExitStack

import pytest

from anchor.backup.segments import decode_segment, parse_segment_name
from anchor.client.encryption import encrypt
from tests.support.agent.fleets import Fleet
from tests.support.backup.location_keys import new_identity
from tests.support.cli.processes import COMMAND, environment, run
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster import forking
from tests.support.cluster.backups import await_archived
from tests.support.cluster.processes import running_cluster
from tests.support.markers import MARKER, files_in, places_with_marker
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

OWN, TO_OWN = "--identity=own", "--recipients-file=recipients"
PRINT = "--", "printenv", "V"
SERVER = 'echo "start $1 $V" >> log; while kill -0 $PPID; do sleep 0.05; done'


class Site(Fleet):
    """A fleet with the identities ``own`` and ``other``."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.key = f"{self.prefix}v"
        self.recipients = {name: new_identity(self.directory / name) for name in ("own", "other")}
        (self.directory / "recipients").write_text(self.recipients["own"])
        self.delivered = set()  # the names of the files that must have the marker
        self.outputs = {}

    def plant(self, plain=MARKER, to="own"):
        self.put(stored := encrypt(plain, [self.recipients[to]]))
        return stored

    def run(self, *words, code=0, delivers=False, **options):
        options = {"ANCHOR_ENDPOINTS": self.endpoints[0]} | options
        result = run(*words, cwd=self.directory, **options)
        assert (result.returncode, MARKER in result.stdout) == (code, delivers), result
        output = result.stderr + (b"" if delivers else result.stdout)
        self.outputs[len(self.outputs), words] = output
        return result

    def history(self):
        changes = self.client.log(values=True)
        return b"\n".join(each.entry.value for each in changes if each.entry)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    with running_cluster(directory, 1) as running:
        yield running
    assert not places_with_marker(files_in(directory))


@pytest.fixture
def site(cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with ExitStack() as stack:
        yield (site := Site(cluster, tmp_path, stack))
        site.run("snapshot", "save", "backup")
        site.outputs["history"] = site.history()
    assert places_with_marker(files_in(tmp_path) | site.outputs) == site.delivered


def test_the_subcommands_store_and_show_only_ciphertext(site):
    since = site.put("plain")
    site.run("put", site.key, TO_OWN, stdin=MARKER)
    site.run("edit", site.key, OWN, TO_OWN, **editor("sed -i s/$/2/"))
    site.run("import", "-", f"--prefix={site.prefix}", "--format=env", TO_OWN, stdin=b"W=" + MARKER)
    site.run("reencrypt", site.prefix, OWN, TO_OWN)
    for words in (("get", site.key), ("export", "--prefix", site.prefix, "--format=json")):
        site.run(*words, OWN, delivers=True)
        site.run(*words, "--identity=other", code=1)
        site.run(*words, code=1)
        site.run(*words, "--no-decrypt")
    for words in (("ls",), ("log", "--values"), ("diff", f"--from={since}")):
        site.run(*words, site.prefix, ANCHOR_IDENTITY="own")
    (site.directory / "client.toml").write_text('identity = "own"')
    site.run("exec", site.prefix, "--config=client.toml", *PRINT, delivers=True)


def test_a_write_that_fails_leaves_no_plain_text(site):
    site.plant()
    site.run("put", site.key, MARKER, "--recipient=age1bad", code=2)
    site.run("edit", site.key, OWN, TO_OWN, code=1, **editor("false"))
    site.run("reencrypt", site.prefix, "--identity=other", TO_OWN, code=1)
    words = "import", "-", f"--prefix={site.prefix}"
    site.run(*words, "--format=env", stdin=b"v=" + MARKER, code=4)
    for kind, text in (("env-expand", b"v=a$%b"), ("yaml", b"v: *%b"), ("toml", b"v = %b")):
        site.run(*words, f"--format={kind}", TO_OWN, stdin=text % MARKER, code=1)


def test_a_put_that_lacks_its_recipients_leaves_no_plain_text_on_a_node(tmp_path):
    with running_cluster(tmp_path, 1) as cluster, ExitStack() as stack:
        site = Site(cluster, tmp_path, stack)
        site.plant()
        site.run("put", site.key, stdin=MARKER, code=4)
        site.run("put", site.key, MARKER, code=4)
    assert not places_with_marker(files_in(tmp_path))


def test_watch_and_the_dashboard_show_only_ciphertext(site):
    since = site.put("plain")
    site.plant()
    variables = {
        "ANCHOR_ENDPOINTS": site.endpoints[0],
        "ANCHOR_IDENTITY": str(site.directory / "own"),
    }
    watch = "watch", site.key, f"--since={since}"
    piped = "bash", "-c", 'exec "$@" > >(cat)', "bash", *COMMAND  # JSON instead of text
    for command, shown in ((COMMAND, "(encrypted)"), (piped, "anchor-age-v1:")):
        with Terminal(*watch, command=command, size=(500, 30), **variables) as terminal:
            terminal.shows(shown)
        site.outputs["watch", shown] = terminal.written
    with Terminal("dashboard", **variables) as terminal:
        terminal.shows("leads")
        terminal.submit(f":get {site.key}")
        terminal.shows("encrypted")
    site.outputs["dashboard"] = terminal.written + terminal.text.encode()


def test_a_continuous_backup_has_only_ciphertext(tmp_path):
    (archive := tmp_path / "archive").mkdir()
    flags = f"--backup-to={archive}", "--backup-continuous"
    with running_cluster(tmp_path, 1, *flags) as cluster, ExitStack() as stack:
        site = Site(cluster, tmp_path, stack)
        await_archived(cluster.nodes[0])  # The next write goes to a segment.
        site.run("put", site.key, TO_OWN, stdin=MARKER)
        site.run("put", site.key, MARKER, code=4)
        await_archived(cluster.nodes[0])
        stored = site.client.get(site.key)
    log = b"".join(  # Segments are compressed.
        entry.payload
        for name, content in files_in(archive).items()
        if name.startswith("segments/")
        for entry in decode_segment(parse_segment_name(name), content).entries
    )
    assert stored in log
    assert not places_with_marker(files_in(tmp_path) | {"log": log})


def editor(command):
    return {"VISUAL": command, "EDITOR": command}


def test_a_typed_copy_of_the_ciphertext_is_decrypted(site):
    site.plant()
    document = site.run("export", "--prefix", site.prefix, "--format=json", "--no-decrypt").stdout
    site.run(
        "import", "-", "--prefix=copy/", "--format=json", "--flatten", "--typed", stdin=document
    )
    site.run("sync", "copy/", OWN, "--once", "--typed", "--format=yaml", "--to=-", delivers=True)


@pytest.mark.parametrize(
    "command",
    [
        "get {key}",
        "get {key} --json",
        "get {prefix} --prefix",
        "export --prefix {prefix}",
        "export --prefix {prefix} --format env /dev/stdout",
        "decrypt <word",
        "decrypt --file word",
    ],
)
def test_a_redirection_becomes_private_if_it_gets_a_secret(site, command):
    words = command.format(key=site.key, prefix=site.prefix)
    script = f'rm -f out; umask 022; "$@" {words} {OWN} >out && stat -c %a out && rm out'

    def mode():
        variables = environment(ANCHOR_ENDPOINTS=site.endpoints[0])
        shell = ["sh", "-c", script, "sh", *COMMAND]
        return subprocess.check_output(shell, cwd=site.directory, env=variables, text=True)

    site.put("plain")
    site.client.put(f"{site.prefix}a", "x" * 100_000)  # is written before the secret
    if not command.startswith("decrypt"):
        assert mode() == "644\n"
    (site.directory / "word").write_bytes(site.plant())
    assert mode() == "600\n"


@pytest.mark.parametrize(
    ("command", "mode", "is_written"),
    [
        ("export --prefix {prefix}", 0o644, False),
        ("export --prefix {prefix} --format env", 0o644, False),
        ("export --prefix {prefix} --format env", 0o640, True),
        ("get {key}", 0o644, True),
    ],
)
def test_a_file_that_is_appended_to_keeps_its_mode(site, command, mode, is_written):
    site.plant()
    (file := site.directory / ".env").write_text("A=1\n")
    file.chmod(mode)
    words = command.format(key=site.key, prefix=site.prefix).split()
    with file.open("ab") as output:
        done = forking.run(
            [*COMMAND, *words, OWN], stdout=output, stderr=subprocess.PIPE, cwd=site.directory,
            env=environment(ANCHOR_ENDPOINTS=site.endpoints[0]),
        )  # fmt: skip
    assert (done.returncode == 0, MARKER in file.read_bytes()) == (is_written, is_written)
    assert (b"chmod o-r" in done.stderr, file.stat().st_mode & 0o777) == (not is_written, mode)
    file.unlink()


def test_export_puts_no_secret_into_a_world_readable_file(site):
    site.plant()
    export = "export", "--prefix", site.prefix, "--format=dir", OWN, "files"
    (file := site.directory / "files" / site.key.removeprefix(site.prefix)).parent.mkdir()
    file.write_text("old")
    file.chmod(0o644)
    assert b"chmod o-r" in site.run(*export, code=1).stderr
    assert file.read_text() == "old"
    file.chmod(0o640)
    site.run(*export)
    assert file.read_bytes() == MARKER
    file.unlink()


def test_sync_puts_no_secret_into_a_world_readable_file(site):
    site.plant()
    sync, file = ("sync", site.prefix, "--once", OWN), site.directory / "app.json"
    file.write_text("{}")
    file.chmod(0o644)
    error = site.run(*sync, "--to=app.json", "--mode=640", "--check=cp {} copy", code=1).stderr
    assert (b"chmod o-r" in error, file.read_text()) == (True, "{}")

    def print_into_file(*flags):
        command = [*COMMAND, *sync, "--to=-", "--format=json", f"--endpoints={site.endpoints[0]}"]
        with file.open("wb") as output:
            code = subprocess.call(
                [*command, *flags], cwd=site.directory, env=environment(), stdout=output
            )
        return code, MARKER in file.read_bytes()

    assert print_into_file() == (1, False)
    assert print_into_file("--mode=644") == (0, True)
    file.write_text("{}")
    file.chmod(0o640)
    site.run(*sync, "--to=app.json")
    site.delivered = {"app.json"}


def test_sync_decrypts_for_each_kind_of_destination(site):
    site.plant()
    sync = "sync", "--once", OWN
    site.run(*sync, site.prefix, "--to=app.json", "--check=test -s {}", "--", "true")
    site.run(*sync, site.prefix, "--to=files/")
    site.run(*sync, site.key, "--to=raw", "--format=raw")
    site.run(*sync, site.prefix, "--to=-", "--template=template", delivers=True)
    site.plant()
    site.run(*sync, site.prefix, "--to=app.json", "--", "false")  # It needs no reload.
    site.plant(MARKER + b"2")
    for check in ("false", "false {}"):
        site.run(*sync, site.prefix, "--to=app.json", f"--check={check}", code=1)
    site.delivered = {"app.json", "files/v", "raw"}


def test_a_value_that_cannot_be_decrypted_is_named_and_not_delivered(site):
    (site.directory / "raw").write_text("good")
    stored = site.plant()
    for value, flags in ((stored, ()), (stored, ("--identity=other",)), (stored[:-8], (OWN,))):
        site.put(value)
        sync = "sync", site.key, *flags, "--once", "--format=raw", "--to=raw"
        for words in (sync, ("exec", site.prefix, *flags, *PRINT)):
            result = site.run(*words, code=1)
            assert (f"'{site.key}'" in result.stderr.decode(), result.stdout) == (True, b"")
    assert (site.directory / "raw").read_text() == "good"


def test_an_age_file_and_an_overridden_secret_need_no_identity(site):
    age_file = b64decode(site.plant().partition(b":")[2])
    site.client.put("local/v", "anchor-age-v1:text")
    assert site.run("exec", site.prefix, "local/", *PRINT).stdout == b"anchor-age-v1:text\n"
    site.put(age_file)
    assert site.run("sync", site.key, OWN, "--once", "--format=raw", "--to=-").stdout == age_file


def test_no_error_of_a_renderer_quotes_a_secret(site):
    sync = "sync", "--once", OWN, "--validate"
    site.plant(b"[%b]\n[%b]\n\0" % (MARKER, MARKER))
    site.run("exec", site.prefix, OWN, *PRINT, code=1)
    for suffix in ("json", "yaml", "toml"):
        site.run(*sync, site.key, "--format=raw", f"--to=app.{suffix}", code=1)
    for expression in ("keys.v | int", "keys[keys.v]", "keys.v | from_yaml", "[].index(keys.v)"):
        (site.directory / "template").write_text("{{ " + expression + " }}")
        site.run(*sync, site.prefix, "--template=template", "--to=app", code=1)
    site.plant(b'{"%b": null}' % MARKER)
    site.run(*sync, site.prefix, "--typed", "--to=app.toml", code=1)


def test_a_typed_secret_is_decoded_once_also_from_the_cache(site):
    quoted = f'"{MARKER.decode()}"'
    site.plant(json.dumps(quoted).encode())
    words = "exec", site.prefix, "--typed", "--cache=cache", *PRINT
    assert site.run(*words, delivers=True, ANCHOR_IDENTITY="own").stdout.decode().strip() == quoted
    site.plant(to="other")
    site.client.administer("POST", "/compact", {"revision": site.put("", key="later")})
    result = site.run(*words, delivers=True, ANCHOR_IDENTITY="own")
    assert (result.stdout.decode().strip(), b"of the cache" in result.stderr) == (quoted, True)
    site.run(*words, code=1)


def test_encrypting_again_restarts_no_server_and_renews_its_cache(site):
    site.plant()
    site.start("a", server=SERVER, options=(OWN, "--cache=cache", "--min-uptime=10ms"))
    site.expect("current")
    site.expect_starts(MARKER.decode(), "a")
    stored = site.plant()
    eventually("the new ciphertext", lambda: stored in (site.directory / "cache").read_bytes())
    assert site.wait() == 0
    site.plant(to="other")
    site.expect("failed")
    assert site.key in site.rollout()[1]
    site.plant(MARKER + b"2")  # The cache keeps both versions during the probation.
    site.expect("current")
    site.expect_starts(f"{MARKER.decode()}2", "a")
    assert len(site.log()) == 2
    guess = repr([("V", MARKER)]).encode()
    assert hashlib.sha256(guess).hexdigest().encode() not in site.history()
    site.delivered = {"log"}


def test_a_secret_that_failed_in_a_rollout_is_not_retried_when_it_is_encrypted_again(site):
    site.plant()
    site.settle("a", "b", options=(OWN,))
    for _ in range(2):
        site.plant(b"bad")
        assert site.wait() != 0
        site.expect("failed", "held")
    site.plant(MARKER + b"2")
    site.expect("current", "current")
    assert len(site.reached("bad")) == 1
    assert hashlib.sha256(MARKER + b"\n").hexdigest().encode() not in site.history()
    site.delivered = {"log", "a.conf", "b.conf"}
