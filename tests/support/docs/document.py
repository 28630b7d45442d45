"""Takes the commands from a document's code blocks, and keeps track of those that have not run."""

import re
import shlex
import textwrap
from typing import NamedTuple

from tests.support.agent.discovery_page import adapted
from tests.support.docs.pages import PAGES, README

_TEXTS = {path.stem.lower(): path.read_text() for path in (README, *PAGES)}
_APPENDED_PAGES = {  # The test of a page also runs the commands of these pages.
    "backups": ["reference-backups"],
    "delivery": ["rollouts"],
    "etcd": ["reference-etcd"],
    "locks": ["jobs"],
    "membership": ["reference-operations"],
    "security": ["users", "reference-security"],
}
DOCUMENTS = {
    name: "\n".join(_TEXTS[each] for each in (name, *_APPENDED_PAGES.get(name, ())))
    for name in _TEXTS.keys() - set().union(*_APPENDED_PAGES.values())
    if not name.startswith("reference-")
}
_HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]*)|^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
_CLIENT = re.compile(r"(?<!upgrade\.sh \./)anchor\.pyz (?!--|install)|\b(curl|etcdctl) ")


class Command(NamedTuple):
    """A shell command, or a whole script or Python block."""

    heading: str
    text: str
    is_client: bool
    output: str | None = None  # if the document shows it


def commands_in(markdown):
    """Yield the commands of a document in order."""
    heading = ""
    for title, language, indented in _HEADING_OR_BLOCK.findall(markdown):
        heading = title or heading
        block = re.sub(r"\\\n *|(?<=\|)\n", "", textwrap.dedent(indented))
        if language == "python" or block.startswith("set -e\n"):
            yield Command(heading, block, is_client=True)
        elif block.startswith("$ "):
            for line, output in re.findall(r"^\$ (.*)\n((?:[^$].*\n)*)", block, re.MULTILINE):
                yield Command(heading, line, is_client=True, output=output.strip())
        elif language == "ini":
            for line in re.findall(r"^ExecStart=\S*/(.*)", block, re.MULTILINE):
                yield Command(heading, line, is_client=True)
        elif language == "sh":
            for line in _shell_lines(block):
                yield Command(heading, line, bool(_CLIENT.search(line)))


def _shell_lines(block):
    pending = ""
    for line in block.splitlines(keepends=True):
        pending += line
        try:
            shlex.split(pending, comments=True)
        except ValueError:  # a quotation continues on the next line
            continue
        yield re.sub(r" +# .*", "", pending).strip()
        pending = ""


class Document:
    """Runs a document's commands. Each method takes the first unused one that contains ``part``.

    ``changes`` replaces placeholders, such as a revision. The nodes' URLs and absolute paths are
    always replaced.
    """

    def __init__(self, name, shell):
        self._shell = shell
        self.text = DOCUMENTS[name]
        self._unused = list(commands_in(self.text))

    @property
    def missed(self):
        """The client commands that were neither taken nor omitted."""
        return [each.text for each in self._unused if each.is_client]

    def omit(self, *headings):
        """Omit the remaining commands of these sections."""
        assert set(headings) <= {each.heading for each in self._unused}
        self._unused = [each for each in self._unused if each.heading not in headings]

    def take(self, part, changes=None):
        """Return a command's text."""
        command = self._find(part)
        self._unused.remove(command)
        text = adapted(command.text, changes or {})
        text = re.sub(r"\b(?:host|node|10\.0\.0\.)(\d):([78])001", r"127.0.0.1:\g<2>00\1", text)
        text = re.sub(r"http://(?=[\w.]+:800\d)", "https://", text)
        return re.sub(r"(?<= )/(?=(etc|mnt|opt|var)/)", f"{self._shell.directory}/", text)

    def run(self, part, changes=None, code=0):
        """Run a command, and return its output."""
        return self._shell.run(self.take(part, changes), code)

    def running(self, part, changes=None):
        """Run a command in the background, as ``Shell.running`` does."""
        return self._shell.running(self.take(part, changes))

    def replay(self, heading):
        """Run the commands whose output a section shows, and compare that output."""
        shown = [c for c in self._unused if c.heading == heading and c.output is not None]
        assert shown, heading
        for command in shown:
            output = self.run(command.text)
            assert output == command.output or re.match(r"\w+=", command.text)

    def program(self, part, before="", after=""):
        """Return a command that runs a Python block with a ``client``, between other lines."""
        start = "from anchor.client import Client, Key\nclient = Client('localhost:8001')"
        return shlex.join(["python3", "-uc", "\n".join([start, before, self.take(part), after])])

    def _find(self, part):
        found = [each for each in self._unused if part in each.text]
        assert found, f"the document has no further command with {part!r}"
        return found[0]
