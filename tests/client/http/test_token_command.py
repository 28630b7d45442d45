"""When the token command runs, and how its failures are reported."""

import asyncio
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from anchor.client import BadCredentials, Refused
from anchor.client.http import token_command
from anchor.client.http.connections import NotResolved
from anchor.client.http.credentials import find_credentials
from anchor.client.http.token_command import PAUSE_SECONDS, TokenCommand, run_command
from anchor.security import names

pytestmark = pytest.mark.system

REJECTION = Refused("unauthenticated", "the token has expired", 401)
COUNTING = "echo >> runs; test ! -e broken && echo token$(grep -c '' runs)"


@pytest.fixture(autouse=True)
def now(monkeypatch, tmp_path):
    """Run without a terminal, on a clock that only the test advances."""
    now = [0.0]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(token_command, "clock", lambda: now[0])
    monkeypatch.setattr(token_command, "_has_terminal", lambda: False)
    return now


def connect(command):
    asyncio.run(command.refresh(1, asyncio.sleep))
    return command.current()


def test_all_threads_share_one_run_for_each_rejection():
    command = TokenCommand(COUNTING)
    with ThreadPoolExecutor(8) as pool:
        first = list(pool.map(connect, [command] * 8))
        assert not first[0].is_outdated

        def retry(token):
            assert token.reason_to_retry(REJECTION) is REJECTION
            assert token.is_outdated
            return connect(command).text

        assert {each.text for each in first} == {"token1"}
        assert set(pool.map(retry, first)) == {"token2"}


def test_prompt_rejection_of_a_replacement_is_final(now):
    command = TokenCommand(COUNTING)
    connect(command).reason_to_retry(REJECTION)
    assert connect(command).reason_to_retry(REJECTION) is None
    now[0] += PAUSE_SECONDS
    assert connect(command).text == "token2"
    assert connect(command).reason_to_retry(REJECTION) is REJECTION
    assert connect(command).text == "token3"


def test_jwt_is_replaced_before_it_expires(monkeypatch, tmp_path):
    cached = "e30.eyJleHAiOjEwMDB9.c2ln"  # Its claims are {"exp":1000}.
    command = TokenCommand(f"echo >> runs; echo {cached}")
    monkeypatch.setattr(token_command.time, "time", lambda: 900)
    token = connect(command)
    assert not token.is_outdated
    monkeypatch.setattr(token_command.time, "time", lambda: 999.5)
    assert token.is_outdated
    connect(command)
    assert connect(command).reason_to_retry(REJECTION) is REJECTION
    assert (tmp_path / "runs").read_text() == "\n" * 2


def test_failed_renewal_is_repeated_after_a_pause(now, tmp_path):
    command = TokenCommand(COUNTING)
    connect(command).reason_to_retry(REJECTION)
    (tmp_path / "broken").touch()
    assert "exit code 1; its last token" in str(connect(command).reason_to_retry(REJECTION))
    (tmp_path / "broken").unlink()
    assert connect(command).text == "token1"
    now[0] += PAUSE_SECONDS
    assert connect(command).text == "token3"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("echo hunter2; exit 3", "the token command failed with exit code 3"),
        ("echo Token: hunter2", "the token command's output: is not a valid token"),
        ("true", "the token command printed nothing"),
        ("echo \0", "the token command cannot be started: embedded null byte"),
    ],
)
def test_error_never_shows_the_output(text, error):
    with pytest.raises(BadCredentials) as raised:
        connect(TokenCommand(text))
    assert str(raised.value) == error


def test_slow_command_blocks_no_event_loop_and_outlives_the_call(tmp_path):
    os.mkfifo(tmp_path / "answer")
    command = TokenCommand("cat answer")
    with pytest.raises(NotResolved, match="the token command did not finish in time"):
        asyncio.run(command.refresh(0, asyncio.sleep))
    (tmp_path / "answer").write_text("late")
    assert connect(command).text == "late"


def test_hanging_command_is_killed_with_its_children(monkeypatch, tmp_path):
    os.mkfifo(tmp_path / "held")
    monkeypatch.setattr(token_command, "LIMIT_SECONDS", 2)
    with ThreadPoolExecutor() as pool:
        run = pool.submit(run_command, "sleep 600 > held | cat")
        assert (tmp_path / "held").read_text() == ""  # returns when sleep has ended
        with pytest.raises(BadCredentials, match="killed after 2 s"):
            run.result()


def test_browser_may_keep_the_output_open():
    os.kill(int(run_command("sleep 600 & printf $!")), signal.SIGKILL)


def test_command_that_is_anchor_does_not_start_itself(monkeypatch):
    monkeypatch.setenv("ANCHOR_TOKEN_COMMAND", "again")
    assert run_command("echo ${ANCHOR_TOKEN_COMMAND:-unset}") == "unset"


def test_command_overrides_the_default_token_and_runs_only_on_demand(monkeypatch, tmp_path):
    for name in names.CA_FILE, names.ADMIN_TOKEN_FILE:
        (tmp_path / name).write_text("default")
    monkeypatch.setattr(names, "find_default_directory", lambda _: tmp_path)
    monkeypatch.setattr(token_command, "_commands", {})
    monkeypatch.setenv("ANCHOR_TOKEN_COMMAND", COUNTING)
    endpoints, credentials = find_credentials(("localhost:1",), {})
    assert endpoints == ("https://localhost:1",)
    assert not (tmp_path / "runs").exists()
    connect(credentials.token_command)
    headers, _ = find_credentials(endpoints, {})[1].authorization()
    assert headers == {"Authorization": "Bearer token1"}
