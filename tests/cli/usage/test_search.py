"""``help`` with other words than a page or a subcommand finds the answer in the manual."""

import re

import pytest

from anchor.cli.parse import parse_command_line
from anchor.cli.usage import manual
from anchor.cli.usage.search import SYNONYMS, search

# A newcomer's questions, and the words that a newcomer might type instead. One of the first
# results must be on the given page, and have the given text.
ANSWERS = [
    ("history", "undo 4711", ["How do I roll back a bad setting?", "rollback", "roll back"]),
    ("http", "proxy_ssl", ["How do I put nginx in front of my TLS cluster?", "reverse proxy tls"]),
    ("languages", "Node.js", ["How do I use it from Node.js or Go?", "javascript", "nodejs"]),
    ("languages", "Go", ["How do I use it from Node.js or Go?", "go client", "golang"]),
    ("guarantees", "tests/SUITES.md", ["Has its consistency been tested?", "jepsen"]),
    ("deploy", "install --id", ["Can I run one node, as a service?", "single node"]),
    ("deploy", "anchor.toml", ["How do I configure a node with a file?", "config file"]),
    ("deploy", "journalctl", ["Where is the node's log?", "logs", "log file"]),
    ("keys", "copy", ["How do I rename or move a key?", "rename key", "move key"]),
    ("locks", "elect ", ["How do I elect a leader in my application?", "leader election"]),
    ("login-people", "SSO", ["Does it have SSO, RBAC, mTLS or canaries?", "sso"]),
    ("users", "RBAC", ["Does it have SSO, RBAC, mTLS or canaries?", "rbac"]),
    ("users", "mTLS", ["Does it have SSO, RBAC, mTLS or canaries?", "mtls"]),
    ("rollouts", "canary", ["Does it have canaries?", "canary"]),
    ("guarantees", "split", ["split brain"]),
    ("users", "passwd", ["How do I reset a password?", "reset password", "forgot password"]),
    ("start", "git clone", ["Where do I download it?", "download"]),
    ("start", "CPython", ["python version", "system requirements"]),
]
FIRST_RESULTS = 3


def shown(words):
    return parse_command_line(["help", *words.split()], {}, "anchor").text


def commands_in(results):
    """Return the words after ``help`` in each result."""
    return re.findall(r"^    anchor help (.*)", results, re.MULTILINE)


@pytest.mark.parametrize(
    ("query", "page", "text"),
    [(query, page, text) for page, text, queries in ANSWERS for query in queries],
)
def test_a_newcomer_finds_the_answer(query, page, text):
    found = commands_in(shown(query))[:FIRST_RESULTS]
    answers = {
        f"{page} {each.fragment}".strip() for each in manual.sections(page) if text in each.markdown
    }
    assert answers & {*found}, found


@pytest.mark.parametrize(
    ("query", "command"),
    [
        ("TLS", "security"),
        ("alerts", "reference-monitoring alerts"),
        ("renew certificate", "security renewing-certificates"),
        ("skip-hash-check", "reference-commands snapshot-restore"),
    ],
)
def test_a_term_finds_its_section(query, command):
    assert command in commands_in(shown(query))


def test_the_page_that_is_named_after_a_term_comes_first():
    assert commands_in(shown("upgrade"))[0] == "upgrading"


def test_a_task_comes_before_the_subcommands_that_mention_it():
    assert "reference-commands" not in shown("restore")


def test_a_word_that_the_manual_lacks_does_not_hide_the_others():
    assert search("prometheus xyzzy") == search("prometheus") != []


def test_a_short_word_does_not_match_the_start_of_a_longer_one():
    assert search("promet") != []
    assert search("kub") == []


def test_the_release_notes_are_not_searched():
    assert "releases" not in {each.page for each in search("release notes upgrade steps")}


@pytest.mark.parametrize("name", ["leader", "leader transfer", "snapshot save", "secure new"])
def test_only_the_whole_name_of_a_subcommand_shows_its_help(name):
    assert shown(name) == parse_command_line([*name.split(), "--help"], {}, "anchor").text
    assert commands_in(shown(f"{name} cluster"))


def test_a_search_that_starts_with_a_subcommand_points_to_its_help():
    assert shown("get mykey").endswith("\n\nFor the subcommand: anchor get --help")
    assert shown("token new ci").endswith("\n\nFor the subcommand: anchor token new --help")
    assert "--help" not in shown("renew certificate")


def test_the_manual_has_the_words_for_which_the_synonyms_stand():
    text = " ".join(" ".join(map(manual.page, manual.pages())).lower().split())
    assert [word for words in SYNONYMS.values() for word in words if word not in text] == []
