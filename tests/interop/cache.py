"""The test cache, into which the suites are fetched from package registries. See tests/README.md."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


class Problem(Exception):
    """An error that is reported without a stack trace."""

    def __init__(self, cause: str, fix: str) -> None:
        super().__init__(f"error: {cause}\nfix: {fix}")


def part(name: str, inputs: object, fill: Callable[[Path], None]) -> Path:
    """Returns a folder of the cache. `fill` fills it once for each value of `inputs`."""
    default = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "towpath"
    parent = Path(os.environ.get("TOWPATH_TEST_CACHE") or default).resolve() / "interop"
    folder = parent / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:16]}"
    # Builds record their own path, so a marker replaces the rename of a complete folder.
    complete = folder / ".complete"
    parent.mkdir(parents=True, exist_ok=True)
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not complete.exists():
            print(f"fetch and build {name}", file=sys.stderr)
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            fill(folder)
            complete.touch()
    return folder


def output_of(folder: Path, *command: str | Path, fix: str) -> str:
    """Runs a step of a fetch or build in `folder`, and returns its standard output."""
    try:
        done = subprocess.run(command, cwd=folder, stdin=subprocess.DEVNULL, capture_output=True, text=True)
    except FileNotFoundError:
        raise Problem(f"{command[0]} is not installed", fix) from None
    if done.returncode != 0:
        last_lines = "\n".join((done.stdout + done.stderr).splitlines()[-20:])
        raise Problem(f"{command[0]} exited with code {done.returncode}:\n{last_lines}", fix)
    return done.stdout
