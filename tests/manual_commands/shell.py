"""A user's shell, in which anchor, curl and etcdctl have that user's credentials."""

import os
import re
import shlex
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

from tests.manual_commands.cluster import read_write
from tests.support.cli.processes import ROOT
from tests.support.cli.pty_terminal import Terminal
from tests.support.cluster.processes import command
from tests.support.etcd.servers import program
from tests.support.waiting import READY_SECONDS

_PRINTED_CHARACTERS = 3000


class Shell:
    """Runs commands in the cluster's directory, and prints them with their output."""

    def __init__(self, cluster):
        self._cluster = cluster
        self.directory = cluster.directory
        self.errors = ""  # the last command's standard error
        programs = self.directory, Path(sys.executable).parent, Path(program("etcdctl")).parent
        self.variables = {
            "PATH": ":".join([*map(str, programs), os.environ["PATH"]]),
            "HOME": str(self.directory),
            "LANG": "C.UTF-8",
            "TERM": "xterm-256color",
            "PYTHONPATH": str(ROOT),
            "ETCDCTL_DIAL_TIMEOUT": "60s",
        }
        self.script("anchor.pyz", f'exec {shlex.join(command())} "$@"')
        self.write("ca.crt", self.read("secure/ca.crt"))
        self.log_in("admin")

    def log_in(self, user):
        """Use this user's token from now on."""
        self._user = user
        token = self._cluster.token_file(user).read_text().strip()
        self.variables |= self._cluster.credentials(user)
        self.variables |= {"ETCDCTL_CACERT": "ca.crt", "ETCDCTL_USER": f"{user}:{token}"}
        options = "silent", "show-error", "cacert ca.crt", "proto-default https"
        self.write(".curlrc", "\n".join([*options, f"oauth2-bearer {token}\n"]))

    def log_in_with(self, user, *prefixes):
        """Log in as a new or existing user, who may then also read and write these prefixes."""
        self.log_in("admin")
        grants = shlex.join(read_write(*prefixes))
        self.run(f"./anchor.pyz user grant {user} {grants}")
        if not self._cluster.token_file(user).exists():
            self.run(f"./anchor.pyz token new {user} > {self._cluster.token_file(user)}")
        self.log_in(user)

    def read(self, name):
        """Return a file's text, which is empty if the file is missing."""
        path = self.directory / name
        return path.read_text() if path.exists() else ""

    def write(self, name, text):
        """Create a file and its directories."""
        (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / name).write_text(text)

    def script(self, name, text):
        """Create a shell script."""
        self.write(name, f"#!/bin/sh\n{text}\n")
        (self.directory / name).chmod(0o755)

    def run(self, line, code=0):
        """Check a command's exit code, and return its output. An assignment stays in effect."""
        assignment = re.fullmatch(r"(?:export )?(\w+)=(?:\$\(.*\)|\S+)", line)
        script = f'{line}\nprintf %s "${assignment[1]}"' if assignment else line
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            **self._options(line), capture_output=True, timeout=READY_SECONDS, check=False,
        )  # fmt: skip
        self.errors = done.stderr
        print(done.stdout[:_PRINTED_CHARACTERS].rstrip(), done.stderr, sep="\n", end="")
        assert done.returncode == code, (line, done.stderr)
        if assignment:
            self.variables[assignment[1]] = done.stdout
        return done.stdout.strip()

    @contextmanager
    def running(self, line):
        """Run a command in the background, and yield a function that returns its output so far."""
        with tempfile.NamedTemporaryFile(dir=self.directory) as log:
            arguments = ["bash", "-c", f"exec {line}"]
            process = subprocess.Popen(arguments, **self._options(line), stdout=log, stderr=log)

            def output():
                assert process.poll() is None, f"{line} has exited"
                return self.read(log.name)

            try:
                yield output
            finally:
                process.terminate()
                try:
                    process.wait(READY_SECONDS)
                finally:
                    process.kill()
                print(f"Stopped {line}\n{self.read(log.name)[:_PRINTED_CHARACTERS]}")

    def terminal(self, line):
        """Return a terminal that runs a command."""
        variables = [f"{name}={value}" for name, value in self._options(line)["env"].items()]
        prefix = ["env", "--ignore-environment", f"--chdir={self.directory}", *variables]
        return Terminal(f"exec {line}", command=[*prefix, "bash", "-c"], size=(140, 40))

    def confirm(self, line):
        """Run a command on a terminal, confirm its question, and return the screen."""
        with self.terminal(line) as terminal:
            terminal.shows("[y/N]", READY_SECONDS)
            terminal.type("y\n")
            code = terminal.end()
            print(terminal.text.rstrip())
            assert code == 0
            return terminal.text

    def _options(self, line):
        print(f"{self._user}$ {line}")
        variables = dict(self.variables)
        for flag in "user", "cacert":  # etcdctl rejects a flag beside its variable
            if f"--{flag}" in line:
                del variables[f"ETCDCTL_{flag.upper()}"]
        return {"cwd": self.directory, "env": variables, "stdin": subprocess.DEVNULL, "text": True}
