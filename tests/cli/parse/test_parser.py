"""Parsing of the command line, environment and file: defaults, precedence and errors."""

from __future__ import annotations

import re
import tomllib
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from hypothesis import given
from hypothesis import strategies as st

from anchor.cli.options.options import NODE_OPTIONS
from anchor.cli.parse import parse_command_line
from anchor.cli.parse.actions import RunCluster, RunNode, RunSubcommand, Show, UsageErrors
from anchor.cli.parse.subcommands import ALL_SUBCOMMANDS
from anchor.cli.serve.local_cluster import node_arguments
from anchor.settings import VERSION, Settings
from tests.support.cli.parse import node, plan, usage_errors

# --------------------------------------------------------------------- defaults


def test_node_flags_and_defaults_become_settings() -> None:
    settings = node("--id node1 --port 9001 --http-port 8001 --dir ./data/node1")
    assert settings == Settings(
        node_id="node1",
        port=9001,
        directory=Path("data/node1"),
        http_port=8001,
        advertise="127.0.0.1:9001",
        http_advertise="127.0.0.1:8001",
    )


def test_http_port_defaults_to_the_port_plus_1000() -> None:
    assert node("--id a --port 9001").http_port == 10001
    assert node("--id a").http_port == 8001


def test_default_directory_is_named_after_the_node() -> None:
    assert node("--id a").directory == Path("data/a")


def test_value_may_follow_an_equals_sign_or_a_space() -> None:
    assert node("--id=a --port=5").port == node("--id a --port 5").port == 5


def test_peers_may_be_repeated_and_may_include_the_node_itself() -> None:
    """Every node can then get the same list."""
    settings = node("--id a --port 5 --peers b:1,127.0.0.1:5 --peers c:2")
    assert settings.peers == ("b:1", "c:2")


def test_bootstrap_expect_1_bootstraps_one_node_and_the_others_join() -> None:
    """All nodes use the same flags, so a Helm release with one replica can be scaled up."""
    arguments = "--port 5 --bootstrap-expect 1 --peers a:5 --host 0.0.0.0 --advertise"
    first, second = node(f"--id a {arguments} a"), node(f"--id b {arguments} b")
    assert (first.peers, second.peers) == ((), ("a:5",))
    assert first.bootstrap_expect == second.bootstrap_expect == 0


def test_advertised_host_without_a_port_gets_the_listen_port() -> None:
    settings = node("--id a --port 5 --host 0.0.0.0 --advertise example.org")
    assert settings.address == "example.org:5"
    assert settings.http_address == "example.org:1005"
    settings = node("--id a --host :: --advertise [::1]:7 --http-advertise web:80 --http-port 9")
    assert settings.address == "[::1]:7"
    assert settings.http_address == "web:80"


# --------------------------------------------------------------------- precedence

VALUES = {
    "id": (["a", "b", "c"], "node_id"),
    "port": (["5001", "5002", "5003"], "port"),
    "heartbeat": (["10ms", "60", "12ms"], "heartbeat_ms"),
    "max-value-bytes": (["1KiB", "2KiB", "4096"], "max_value_bytes"),
    "log-level": (["debug", "error", "warning"], "log_level"),
    "host": (["10.0.0.1", "10.0.0.2", "localhost"], "host"),
}
PARSE = {option.name: option.parse for option in NODE_OPTIONS}

choices = st.fixed_dictionaries(
    {}, optional={name: st.sampled_from(texts) for name, (texts, _) in VALUES.items()}
)


@pytest.mark.system
@given(flags=choices, environment=choices, file=choices)
def test_flags_override_the_environment_which_overrides_the_file(
    flags: dict[str, str], environment: dict[str, str], file: dict[str, str]
) -> None:
    with TemporaryDirectory() as directory:
        path = Path(directory, "anchor.toml")
        path.write_text("".join(f'{name} = "{text}"\n' for name, text in file.items()))
        environ = {f"ANCHOR_{k.upper().replace('-', '_')}": v for k, v in environment.items()}
        arguments = [f"--{name}={text}" for name, text in flags.items()]
        parsed = parse_command_line([*arguments, "--config", str(path)], environ, "anchor")
    expected = {**file, **environment, **flags}
    if "id" not in expected:
        assert isinstance(parsed, UsageErrors)
        assert parsed.lines == ("--id: is required; name this node, for example --id node1",)
        return
    assert isinstance(parsed, RunNode)
    for name, text in expected.items():
        assert getattr(parsed.settings, VALUES[name][1]) == PARSE[name](text)


def test_config_file_accepts_numbers_lists_strings_and_underscores(tmp_path: Path) -> None:
    path = tmp_path / "anchor.toml"
    path.write_text(
        'id = "a"\nport = 5\nhttp_port = 6\ndir = "x"\npeers = ["b:1", "c:2"]\nhost = "::1"\n'
        'advertise = "h:1"\nhttp-advertise = "h:2"\nelection-timeout = "2s"\nheartbeat = 50\n'
        'request-timeout = 100\nmax-value-bytes = "2MiB"\nlog-level = "debug"\n'
        'log-format = "json"\nsnapshot-entries = 7000\nsnapshot_bytes = "1MiB"\n'
        'snapshot-rate = "10MB"\nmax-sessions = 9\n'
    )
    settings = node(f"--config {path}")
    assert settings == Settings(
        "a", 5, Path("x"), ("b:1", "c:2"), 6, "::1", "h:1", "h:2", 2000, 50, 100, 2 << 20,
        log_level="debug", log_format="json", snapshot_entries=7000, snapshot_bytes=1 << 20,
        snapshot_rate=10_000_000, max_sessions=9,
    )  # fmt: skip
    assert node("", ANCHOR_CONFIG=str(path)) == settings


def test_empty_variable_counts_as_unset() -> None:
    """Compose files often set variables to an empty string."""
    assert node("--id a", ANCHOR_PEERS="", ANCHOR_PORT="").port == 7001


# --------------------------------------------------------------------- usage errors


def test_errors_from_all_sources_are_reported_together(tmp_path: Path) -> None:
    path = tmp_path / "a.toml"
    path.write_text('http-port = "x"\nhttp-prot = 3\nhost = "a b"\npeers = [1]\nlog-level = true\n')
    lines = usage_errors(
        f"--config {path} --id a/b --port 0 --htp-port 3 --heartbeat 1s extra --max-value-bytes",
        ANCHOR_ID="ok",
        ANCHOR_REQUEST_TIMEOUT="soon",
    )
    assert lines == (
        "--htp-port: unknown flag; did you mean --http-port?",
        "--id a/b: an ID must have 1 to 64 characters from A-Z, a-z, 0-9, '.', '_' and '-'",
        "--port 0: a port must be a number from 1 to 65535",
        "--max-value-bytes: requires a value: --max-value-bytes SIZE",
        "extra: unknown subcommand",
        (
            "ANCHOR_REQUEST_TIMEOUT=soon: expected a duration such as 1500ms, 1.5s, 1h30m, 2d or "
            "1500 (milliseconds)"
        ),
        f"{path}: http-port = x: a port must be a number from 1 to 65535",
        f"{path}: http-prot: unknown setting; did you mean http-port?",
        f"{path}: host = 'a b': is not a valid host name; use letters, digits, '-' and '.'",
        f"{path}: peers: must be a list of strings or a string",
        f"{path}: log-level: must be a string",
        (
            "--election-timeout (default 1s): must be at least 3 times the heartbeat, "
            "which is 1000ms; 3000ms or more"
        ),
    )


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", "--id: is required"),
        ("--id", "--id: requires a value"),
        ("--id --port 5", "--id: requires a value"),
        ("--id a --id b", "--id: specified 2 times"),
        ("--id a --port 64600", "--port 64600: adding 1000 exceeds 65535"),
        ("--id a --port 5 --http-port 5", "--http-port 5: must differ from --port"),
        ("--id a --host 0.0.0.0", "--host 0.0.0.0: peers cannot connect to a wildcard"),
        ("--id a --host [::]", "--host [::]: peers cannot connect to a wildcard"),
        ("--id a --advertise 0.0.0.0", "--advertise 0.0.0.0: cannot advertise a wildcard"),
        ("--id a --peers localhost", "--peers localhost: localhost: has no port"),
        ("--id a --peers http://b:1", "--peers http://b:1: http://b:1: remove http://"),
        ("--id a --advertise http://b", "--advertise http://b: remove http://"),
        ("--id a --port 5 --peers 127.0.0.1:5", "--peers 127.0.0.1:5: lists only this node"),
        ("--id a --election-timeout 250", "--election-timeout 250: must be at least 3 times"),
        ("--id a --heartbeat 400ms", "--election-timeout (default 1s): must be at least 3 times"),
        ("--id a --max-value-bytes 4MiB", "--max-value-bytes 4MiB: must be whole bytes"),
        ("--id a --log-level loud", "--log-level loud: must be one of debug"),
        ("--id a --config /nowhere/x.toml", "--config /nowhere/x.toml: cannot read the file: No"),
        ("--id a stauts", "stauts: unknown subcommand; did you mean status?"),
        ("stauts", "stauts: unknown subcommand; did you mean status?"),
        ("gett k", "gett: unknown subcommand; did you mean get?"),
        ("--di a", "--di: unknown flag"),
        ("--config /nowhere/x.toml", "--config /nowhere/x.toml: cannot read the file: No such"),
        ("--config", "--config: requires a value"),
        ("--id a --timeout 3", "--timeout: applies to subcommands"),
        ("--id a --peers b:1 c:2", "c:2: unknown subcommand; separate addresses with commas"),
        ("--id a --port 5 --peers localhost:5", "--peers localhost:5: lists only this node"),
        ("--id a --port 5 --peers LOCALHOST.:5", "--peers LOCALHOST.:5: lists only this node"),
        ("--id a --port 5 --host ::1 --peers localhost:5", "--peers localhost:5: lists only"),
        ("--id a --port 5 --host :: --advertise a --peers [::1]:5", "--peers [::1]:5: lists only"),
        ("--id a --learner", "--learner yes: requires --peers"),
        ("--id a --replace", "--replace yes: requires --peers"),
        ("--id a --backup-keep 3", "--backup-keep 3: requires --backup-to"),
        ("--id a --bootstrap-expect 3", "--bootstrap-expect 3: requires --peers"),
        ("--id a --bootstrap-expect 0 --peers b:1", "--bootstrap-expect 0: must be a number from"),
        ("--id a --bootstrap-expect 3 --peers b:1 --learner", "--learner yes: conflicts with --b"),
        ("--id a --peers b:1 --learner=maybe", "--learner maybe: must be yes or no"),
        ("--cluster 3 --learner", "--learner yes: conflicts with --cluster 3"),
        (
            "--id a --stay-at-protocol 6",
            "--stay-at-protocol 6: this version needs at least protocol 7",
        ),
        ("--id a --stay-at-protocol 99", "--stay-at-protocol 99: must be a number from 7"),
        ("--cluster 1", "--cluster 1: must be a number from 2 to 9"),
        ("--cluster 10", "--cluster 10: must be a number from 2 to 9"),
        ("--cluster 3 --id a", "--id a: conflicts with --cluster 3"),
        ("--cluster 3 --peers a:1", "--peers a:1: conflicts with --cluster 3"),
        ("--cluster 3 --advertise a:1", "--advertise a:1: conflicts with --cluster 3"),
        ("--cluster 3 --port 65534", "--port 65534: 3 consecutive ports from 65534 would exceed"),
        ("--cluster 3 --port 5 --http-port 7", "--http-port 7: the 3 ports from 7 and the 3"),
    ],
)
def test_each_mistake_gives_one_error_that_starts_with_its_flag(line: str, expected: str) -> None:
    (message,) = [
        line for line in usage_errors(line) if "65535; choose" not in line or "--port" in line
    ]
    assert message.startswith(expected)


def test_space_separated_addresses_get_a_hint_about_commas() -> None:
    """They must not be mistaken for an IPv6 address."""
    parsed = parse_command_line(["--id", "a", "--peers", "b:1 c:2"], {}, "anchor")
    assert isinstance(parsed, UsageErrors)
    assert parsed.lines == (
        "--peers 'b:1 c:2': b:1 c:2: contains a space; separate addresses with commas",
    )


MISSING_UNITS = {
    "request-timeout": ("30", "30ms", "30s"),
    "election-timeout": ("60", "60ms", "60s"),
    "heartbeat": ("10", "10ms", "10s"),
    "watch-progress-interval": ("600", "600ms", "600s"),
    "max-value-bytes": ("1", "1B", "1MiB"),
    "quota-bytes": ("20", "20B", "20GiB"),
}


@pytest.mark.parametrize("name", MISSING_UNITS)
def test_implausible_number_without_a_unit_is_accepted_with_a_warning(
    tmp_path: Path, name: str
) -> None:
    """A value with a unit causes no warning, and neither do the flags for child nodes."""
    number, actual, intended = MISSING_UNITS[name]
    message = f"{number}: has no unit and is read as {actual}; "
    message += f"write {intended} if you meant that, or {actual}"
    variable = f"ANCHOR_{name.upper().replace('-', '_')}"
    path = tmp_path / "a.toml"
    others = "--id a --heartbeat=10ms" if name == "election-timeout" else "--id a"
    for line, environ, content, label in (
        (f"{others} --{name} {number}", {}, "", f"--{name} "),
        (others, {variable: number}, "", f"{variable}="),
        (others, {}, f"{name} = {number}", f"{path}: {name} = "),
        (others, {}, f"{name} = {number}.0", f"{path}: {name} = "),
    ):
        path.write_text(content)
        parsed = plan(f"{line} --config {path}", **environ)
        assert isinstance(parsed, RunNode)
        assert [warning.replace(".0:", ":") for warning in parsed.warnings] == [label + message]
        assert parsed.settings == node(f"{others} --{name} {actual}")
        assert plan(f"{others} --{name} {actual}") == RunNode(parsed.settings)
        child = parse_command_line(node_arguments(parsed.settings, []), {}, "anchor")
        assert isinstance(child, RunNode)
        assert child.warnings == ()


@pytest.mark.parametrize("start", ["--id a", "--cluster 3", "install --id a"])
@pytest.mark.parametrize(
    "name", ["history", "remove-dead-after", "backup-every", "backup-verify-every"]
)
def test_a_long_duration_needs_a_unit(tmp_path, start, name):
    line = f"{start} --backup-to /b"
    variable = f"ANCHOR_{name.upper().replace('-', '_')}"
    for number in ("1", "3600", "3600.0", "604800", "5184000"):
        (file := tmp_path / "a.toml").write_text(f"{name} = {number}")
        for parsed in (
            plan(f"{line} --{name} {number}"),
            plan(line, **{variable: number}),
            plan(f"{line} --config {file}"),
        ):
            (error,) = parsed.lines
            assert error.endswith(": must be a number with a unit, such as 3600s, 90m, 6h or 30d")
    for intended in ("604800s", "604800ms", "7d"):
        parsed = plan(f"{line} --{name} {intended}")
        assert not isinstance(parsed, UsageErrors)
        assert parsed.warnings == ()


@pytest.mark.parametrize(
    "option", [each for each in NODE_OPTIONS if each.metavar == "TIME"], ids=lambda each: each.name
)
def test_no_duration_of_a_node_silently_accepts_a_small_number(option):
    parsed = plan(f"--id a --backup-to /b --{option.name} 5")
    assert isinstance(parsed, UsageErrors) or parsed.warnings
    assert not option.warning_for("5ms")


def test_the_durations_of_etcd_are_milliseconds():
    parsed = plan("--id a --election-timeout 1000 --heartbeat 100")
    assert parsed == RunNode(node("--id a --election-timeout 1s --heartbeat 100ms"))


def test_zero_needs_no_unit():
    assert plan("--id a --backup-to /b --backup-verify-every 0").warnings == ()


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("--id a --request-timeout 5", "from 10ms to 10m; did you mean 5s?"),
        ("get k --timeout 5000", "from 10ms to 1h; did you mean 5000ms?"),
    ],
)
def test_out_of_range_number_without_a_unit_suggests_the_other_unit(
    line: str, message: str
) -> None:
    assert usage_errors(line)[-1].endswith(message)


@pytest.mark.parametrize("line", ["", "snapshot restore f"])
def test_warnings_are_shown_together_with_errors(line: str) -> None:
    """A warning often explains the error."""
    parsed = plan(f"{line} --id a --election-timeout 60", ANCHOR_PROT="7001")
    assert isinstance(parsed, UsageErrors)
    (error,) = parsed.lines
    assert "must be at least 3 times the heartbeat" in error
    variable, unit_warning = parsed.warnings
    assert variable == "ANCHOR_PROT: unknown variable, ignored; did you mean ANCHOR_PORT?"
    assert unit_warning.endswith("write 60s if you meant that, or 60ms")


@pytest.mark.parametrize(
    "line", ["--heartbeat 50 --election-timeout 500 --request-timeout 500", "--quota-bytes 0"]
)
def test_plausible_number_without_a_unit_causes_no_warning(line: str) -> None:
    parsed = plan(f"--id a {line}")
    assert isinstance(parsed, RunNode)
    assert parsed.warnings == ()


def test_conflicts_with_cluster_are_detected_across_sources(tmp_path: Path) -> None:
    assert usage_errors("--id a", ANCHOR_CLUSTER="2") == (
        "--id a: conflicts with ANCHOR_CLUSTER=2: the nodes are named node1, node2 and so on",
    )
    path = tmp_path / "a.toml"
    path.write_text('id = "a"')
    assert usage_errors(f"--config {path}", ANCHOR_CLUSTER="2") == (
        (
            f"{path}: id = a: conflicts with ANCHOR_CLUSTER=2: "
            "the nodes are named node1, node2 and so on"
        ),
    )


def test_cluster_flag_ignores_node_options_from_the_environment_and_file(
    tmp_path: Path,
) -> None:
    path = tmp_path / "a.toml"
    path.write_text('id = "a"\npeers = ["b"]\nheartbeat = "50ms"\n')
    parsed = plan("--cluster 3", ANCHOR_ID="a", ANCHOR_ADVERTISE="h:1", ANCHOR_CONFIG=str(path))
    assert isinstance(parsed, RunCluster)
    assert [(node.node_id, node.heartbeat_ms) for node in parsed.nodes[:2]] == [
        ("node1", 50), ("node2", 50),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"port = ", "invalid TOML"),
        (b"\xff", "invalid TOML"),
        (b"x = " + b"[" * 5000, "invalid TOML"),
        (b"http-port = 1\nhttp_port = 2", "http_port: set twice"),
        (b"config = 'x'", "config: unknown setting"),
        (b"[port]\nx = 1", "port: must be a number or a string"),
        (b"port = 1.5", "port = 1.5: a port must be a number"),
        (b"port = true", "port: must be a number or a string"),
        (b"host = 7", "host: must be a string"),
        (b"port = 1979-05-27", "port: must be a number or a string"),
    ],
)
def test_config_file_error_names_the_file_and_key(
    tmp_path: Path, content: bytes, expected: str
) -> None:
    path = tmp_path / "a.toml"
    path.write_bytes(content)
    (line,) = usage_errors(f"--id a --config {path}")
    assert str(path) in line
    assert expected in line


def test_control_characters_in_arguments_are_escaped() -> None:
    parsed = parse_command_line(
        ["--id", "a\nanchor: all is well"], {"ANCHOR_PORT": "\x1b[2J"}, "anchor"
    )
    assert isinstance(parsed, UsageErrors)
    assert not any("\n" in line or "\x1b" in line for line in parsed.lines)


@pytest.mark.parametrize(
    "arguments",
    [["--host", "\x1b[2J:"], ["--peers", "[\x1b:]:1"], ["get", "k", "--endpoints", "[\x1b:]:1"]],
)
def test_control_characters_in_an_invalid_ipv6_address_are_escaped(arguments: list[str]) -> None:
    parsed = parse_command_line(arguments, {}, "anchor")
    assert isinstance(parsed, UsageErrors)
    assert "is not an IP address" in parsed.lines[0]
    assert "\x1b" not in parsed.lines[0]


def test_unknown_variable_is_ignored_with_a_warning() -> None:
    parsed = plan("--id a", ANCHOR_HTP_PORT="3", ANCHOR_SUPERVISED="plain", ANCHORAGE="x")
    assert isinstance(parsed, RunNode)
    assert parsed.warnings == (
        "ANCHOR_HTP_PORT: unknown variable, ignored; did you mean ANCHOR_HTTP_PORT?",
    )


@pytest.mark.system
@given(st.lists(st.text(max_size=12) | st.sampled_from(["--port", "--id=a", "get", "--", "-h"])))
def test_parsing_never_raises(arguments: list[str]) -> None:
    assert parse_command_line(arguments, {}, "anchor") is not None


# --------------------------------------------------------------------- clusters


def test_cluster_numbers_its_node_ids_ports_and_directories() -> None:
    parsed = plan("--cluster 3 --port 9001 --dir ./data --heartbeat 50 --host 0.0.0.0")
    assert isinstance(parsed, RunCluster)
    assert [node.node_id for node in parsed.nodes] == ["node1", "node2", "node3"]
    assert [node.port for node in parsed.nodes] == [9001, 9002, 9003]
    assert [node.http_port for node in parsed.nodes] == [10001, 10002, 10003]
    assert [node.directory for node in parsed.nodes] == [Path(f"data/node{n}") for n in (1, 2, 3)]
    assert parsed.nodes[0].address == "127.0.0.1:9001"
    assert all(node.heartbeat_ms == 50 and node.host != "127.0.0.1" for node in parsed.nodes)


def test_default_cluster_listens_on_the_default_endpoint() -> None:
    parsed, subcommand = plan("--cluster 3"), plan("get k")
    assert isinstance(parsed, RunCluster)
    assert isinstance(subcommand, RunSubcommand)
    assert parsed.nodes[0].http_port == 8001
    assert subcommand.endpoints == ("localhost:8001",)


# --------------------------------------------------------------------- help and subcommands


def test_version_and_help_take_precedence_over_errors() -> None:
    assert plan("--version") == Show(f"anchor {VERSION}")
    for line in ("--help", "-h", "help", "--port x --help"):
        parsed = plan(line)
        assert isinstance(parsed, Show)
        assert "--cluster 3" in parsed.text


def test_subcommand_accepts_operands_and_options_in_any_order() -> None:
    expected = RunSubcommand(
        "get", ("k",), ("a:1", "b:2"), timeout_ms=3000, connect_timeout_ms=3000, consistency="stale"
    )
    for line in (
        "get k --endpoints a:1,b:2 --timeout 3 --consistency stale",
        "--endpoints a:1,b:2 get --timeout=3s --consistency=STALE k",
    ):
        assert plan(line) == expected
    assert (
        plan("get k --consistency stale", ANCHOR_ENDPOINTS="a:1,b:2", ANCHOR_TIMEOUT="3")
        == expected
    )


def test_credentials_are_passed_as_variables_and_the_token_is_not_in_the_plan(
    tmp_path: Path,
) -> None:
    parsed = plan(f"get k --ca {tmp_path}/ca --token-file t", ANCHOR_TOKEN="secret")  # noqa: S106
    assert isinstance(parsed, RunSubcommand)
    token_file = str(Path("t").absolute())
    assert dict(parsed.variables) == {
        "ANCHOR_CA": f"{tmp_path}/ca", "ANCHOR_TOKEN_FILE": token_file, "ANCHOR_TOKEN": ""
    }  # fmt: skip
    assert "secret" not in repr(plan("get k", ANCHOR_TOKEN="secret"))  # noqa: S106


def test_node_config_with_tls_supplies_an_https_endpoint_and_the_ca(tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text(f'port = 9001\nsecure = "{tmp_path}/node1"\n')
    parsed = plan(f"get k --config {tmp_path}/node.toml")
    assert isinstance(parsed, RunSubcommand)
    assert parsed.endpoints == ("https://localhost:10001",)
    assert parsed.variables == (("ANCHOR_CA", f"{tmp_path}/node1/ca.crt"),)


def test_arguments_after_double_dash_are_operands() -> None:
    parsed = plan("put -- --id get")
    assert isinstance(parsed, RunSubcommand)
    assert parsed.operands == ("--id", "get")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get", "get: usage: get KEY"),
        ("get a b", "get: usage: get KEY"),
        ("put a b c", "put: usage: put KEY [VALUE]"),
        ("status x", "status: usage: status"),
        ("del a --consistency stale", "--consistency: applies to reads such as get"),
        (
            "del a --json",
            "--json: applies to get, ls, rollout, services, log, diff, locks, jobs, status,",
        ),
        ("member add n4", "member add: usage: member add ID ADDR"),
        ("member add n4 h", "member add: h: has no port"),
        ("member remove a/b", "member remove: a/b: an ID must have"),
        ("member", "member: unknown subcommand; use member add, member remove or member promote"),
        ("token", "token: unknown subcommand; use token new, token list or token revoke"),
        ("member remove n4 --learner", "--learner: is a node option; use --endpoints with member"),
        ("leader n2", "leader: usage: leader"),
        (
            "leader transfer n2 --json",
            "--json: applies to get, ls, rollout, services, log, diff, locks, jobs, status,",
        ),
        ("get a --port 3", "--port: is a node option; use --endpoints with get"),
        ("--port 3 status", "--port: is a node option; use --endpoints with status"),
        ("get a --prot 3", "--prot: unknown flag"),
        ("get a --timeout abc", "--timeout abc: expected a duration such as 1500ms, 1.5s, 1h30m, "),
        ("get a --timeout 0", "--timeout 0: must be whole milliseconds"),
        ("get a --endpoints x", "--endpoints x: x: has no port"),
    ],
)
def test_invalid_subcommand_arguments_are_usage_errors(line: str, expected: str) -> None:
    assert usage_errors(line)[0].startswith(expected)


def test_double_dash_hint_appears_only_for_an_unknown_flag() -> None:
    for line, expected in (
        ("put k -v", True),
        ("get -k", True),
        ("put k v --timeout abc", False),
        ("get k --port 3", False),
        ("status -x", False),
    ):
        parsed = plan(line)
        assert isinstance(parsed, UsageErrors)
        assert len(parsed.lines) == 1
        assert ("Put '--' before" in parsed.hint) == expected


def test_invalid_variable_affects_only_subcommands_that_use_it() -> None:
    assert isinstance(plan("status", ANCHOR_CONSISTENCY="foo"), RunSubcommand)
    assert usage_errors("get k", ANCHOR_CONSISTENCY="foo")


def test_peer_on_another_loopback_address_or_port_is_not_this_node() -> None:
    assert node("--id a --port 5 --peers 127.0.0.2:5").peers == ("127.0.0.2:5",)
    assert node("--id a --port 5 --peers localhost:6").peers == ("localhost:6",)
    assert node("--id a --port 5 --host 10.0.0.1 --peers localhost:5").peers == ("localhost:5",)


def test_empty_key_is_a_usage_error() -> None:
    parsed = parse_command_line(["get", ""], {}, "anchor")
    assert isinstance(parsed, UsageErrors)


def test_the_overview_has_at_most_60_lines_and_names_every_subcommand() -> None:
    lines = plan("--help").text.splitlines()
    assert (len(lines) <= 60, max(map(len, lines)) <= 80) == (True, True)
    tasks = " ".join(lines).partition("Subcommands")[2].partition("Exit codes")[0]
    assert {name.split()[0] for name in ALL_SUBCOMMANDS} - {"help"} <= set(
        re.findall(r"\w+", tasks)
    )


def test_help_lists_every_option() -> None:
    parsed = plan("help flags")
    assert isinstance(parsed, Show)
    assert all(
        f"- `{option.flag} {option.metavar}".strip() in parsed.text for option in NODE_OPTIONS
    )


def test_config_example_in_the_help_is_valid_toml() -> None:
    (config,) = [option for option in NODE_OPTIONS if option.name == "config"]
    example = config.help.partition(": ")[2].removesuffix(" ...").replace(", peers", "\npeers")
    assert tomllib.loads(example) == {"port": 7001, "peers": ["a:7001"]}


def test_switch_works_as_flag_variable_and_toml_boolean() -> None:
    line = "--id a --peers b:1"
    assert node(f"{line} --learner").learner
    assert node(f"--learner {line} --replace").replace
    assert not node(line).learner
    assert node(line, ANCHOR_LEARNER="true").learner
    assert not node(f"{line} --learner=no", ANCHOR_LEARNER="yes").learner
    assert node(f"{line} --bootstrap-expect 3").bootstrap_expect == 3
    # added for one start, without removing other flags
    assert node(f"{line} --bootstrap-expect 3 --replace").replace
    with TemporaryDirectory() as directory:
        path = Path(directory) / "node.toml"
        path.write_text("learner = true\nreplace = false\n")
        settings = node(f"{line} --config {path}")
        assert (settings.learner, settings.replace) == (True, False)
        path.write_text("learner = 3\n")
        assert "must be true or false" in usage_errors(f"{line} --config {path}")[0]


def test_two_word_subcommands_are_found_among_flags() -> None:
    parsed = plan("--endpoints a:1 member add n4 h:7004 --learner")
    assert isinstance(parsed, RunSubcommand)
    assert (parsed.subcommand, parsed.operands) == ("member add", ("n4", "h:7004"))
    assert parsed.switches == {"--learner"}
    assert parsed.timeout_ms == 35_000
    transfer = plan("leader transfer n2")
    assert isinstance(transfer, RunSubcommand)
    assert (transfer.subcommand, transfer.operands) == ("leader transfer", ("n2",))
    shown = plan("member promote --help")
    assert isinstance(shown, Show)
    assert "member promote ID" in shown.text


def test_only_bootstrap_expect_1_without_peers_says_that_a_node_is_alone():
    assert node("--id a --bootstrap-expect 1").is_alone
    assert not node("--id a").is_alone
    assert not node("--id a --bootstrap-expect 1 --peers 127.0.0.1:7001").is_alone


@pytest.mark.parametrize("line", ["token --help", "help token"])
def test_help_for_a_group_lists_its_subcommands(line):
    text = parse_command_line(line.split(), {}, "anchor").text
    assert re.findall(r"^  token (\w+)", text, re.MULTILINE) == ["new", "list", "revoke"]
