"""Runs Kafka's command-line tools for one test, and checks their output."""

import contextlib
import re
import shlex
import subprocess
import uuid
from collections.abc import Callable, Iterator
from typing import TextIO

import apache_kafka
from model import Attempt, Result
from waiting import TimedOut, until

LIMIT_S = 120


class Mismatch(Exception):
    """A tool's exit code or output is not the expected one."""


class Session:
    """A command is the middle of a script's name and its arguments, such as `topics --list`.

    In commands and patterns, NAME stands for a name that is unique to the attempt. The option
    `--bootstrap-server` is added, unless the command has the placeholder BOOTSTRAP.
    """

    def __init__(self, attempt: Attempt, log: TextIO) -> None:
        self.attempt, self.log = attempt, log
        self.name = f"t{uuid.uuid4().hex[:8]}"

    def run(self, command: str, *patterns: str, stdin: str = "", fails: bool = False) -> str:
        """Runs a tool, and returns its output, which must match every pattern."""
        code, output = self._execute(command, stdin)
        self._check(command, code, output, patterns, fails)
        return output

    def until(self, command: str, *patterns: str) -> str:
        """Repeats a command that changes nothing until its output matches."""
        output = ""

        def matches() -> bool:
            nonlocal output
            try:
                output = self.run(command, *patterns)
            except Mismatch as mismatch:
                output = str(mismatch)
                return False
            return True

        try:
            until(command, matches, LIMIT_S / 2)
        except TimedOut:
            raise Mismatch(f"until the deadline, {output}") from None
        return output

    @contextlib.contextmanager
    def background(self, command: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a tool during the block, and kills it at the end."""
        words = self._words(command)
        with subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log) as process:
            try:
                yield process
            finally:
                process.kill()

    def until_logged(self, text: str) -> None:
        """Waits until a tool in the background prints `text`."""
        expected = text.replace("NAME", self.name)
        try:
            until(text, lambda: expected in self.attempt.log.read_text(errors="replace"), LIMIT_S / 2)
        except TimedOut:
            raise Mismatch(f"until the deadline, no tool printed {text}") from None

    def file(self, text: str) -> str:
        path = self.attempt.folder / uuid.uuid4().hex
        path.write_text(text.replace("NAME", self.name))
        return shlex.quote(str(path))

    def _words(self, command: str) -> list[str]:
        tool, *arguments = shlex.split(command.replace("NAME", self.name))
        bootstrap = self.attempt.cluster.bootstrap
        if any("BOOTSTRAP" in argument for argument in arguments):
            arguments = [argument.replace("BOOTSTRAP", bootstrap) for argument in arguments]
        else:
            arguments = ["--bootstrap-server", bootstrap, *arguments]
        print(f"$ kafka-{tool}.sh {shlex.join(arguments)}", file=self.log, flush=True)
        return [str(apache_kafka.script(tool)), *arguments]

    def _execute(self, command: str, stdin: str) -> tuple[int, str]:
        done = subprocess.run(
            self._words(command),
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=LIMIT_S,
        )
        print(done.stdout, file=self.log, flush=True)
        return done.returncode, done.stdout

    def _check(self, command: str, code: int, output: str, patterns: tuple[str, ...], fails: bool) -> None:
        tool = f"kafka-{command.split()[0]}.sh"
        # Several tools print an exception and exit with 0.
        exception = re.search(r"^(?!.* WARN ).*?(\w+Exception\b.*)", output, re.MULTILINE)
        if not fails and (code != 0 or exception):
            raise Mismatch(f"{tool} failed: {exception[1] if exception else output[-200:]}")
        for pattern in patterns:
            if not re.search(pattern.replace("NAME", self.name), output, re.MULTILINE):
                raise Mismatch(f"the output of {tool} does not match {pattern}")


def run_test(test: Callable[[Session], None], attempt: Attempt) -> Result:
    with attempt.log.open("w") as log:
        try:
            test(Session(attempt, log))
        except Mismatch as mismatch:
            return Result.failure(str(mismatch))
    return Result("passed")
