#!/usr/bin/env python3
"""Checks that a workflow runs each ignored test, unless `manual-tests` lists it, and enforces the latency limits of each file."""
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

MANUAL = Path("tests/lint/manual-tests")
TIMED_TIER = "cluster failover"


def lines_of(*command: str, env: dict[str, str] | None = None) -> list[str]:
    return subprocess.run(command, env=env, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()


def tests_of_workflows(ignored: set[str]) -> dict[str, list[str]]:
    """The tests of each call of tests/run, by its arguments."""
    workflows = "".join(file.read_text() for file in Path(".github/workflows").glob("*.yml"))
    with tempfile.NamedTemporaryFile("w") as names:
        print(*ignored, sep="\n", file=names, flush=True)
        # Variables such as QUICK and METALLB would change the selection.
        env = {"PATH": os.environ["PATH"], "HOME": str(Path.home()), "IGNORED_TESTS": names.name}
        return {call: lines_of("tests/run", "--list", *call.split(), env=env) for call in set(re.findall(r'"tests/run ?([^"]*)"', workflows))}


def is_in(test: str, module: str) -> bool:
    return f"{test}::".startswith(f"{module}::")


def problems(ignored: set[str]) -> Iterator[str]:
    tiers = tests_of_workflows(ignored)
    left = ignored.difference(*tiers.values())
    for line in MANUAL.read_text().splitlines():
        if not line or line.startswith("#"):
            continue
        module, _, reason = line.partition("  ")
        listed = {test for test in left if is_in(test, module)}
        if not reason:
            yield f"{MANUAL}: {module} needs a reason, after two spaces"
        elif not listed:
            yield f"{MANUAL}: remove {module}, which does not exist or is run by a workflow"
        left -= listed
    for test in sorted(left):
        yield f"{test}: no workflow runs this test. Move it to a module that tests/run selects, or list it in {MANUAL}"

    for file in lines_of("git", "grep", "--untracked", "-lF", "latency::check(", "tests/*.rs"):
        target, *modules = file.removeprefix("tests/").removeprefix("cluster/").removesuffix(".rs").split("/")
        if not any(is_in(test, f"{target} {'::'.join(modules)}") for test in tiers[TIMED_TIER]):
            yield f"{file}: `tests/run {TIMED_TIER}` does not enforce its latency limits. Move their tests to a submodule `timed`"


if __name__ == "__main__":
    os.chdir(Path(__file__).resolve().parents[2])
    sys.exit("\n".join(problems(set(lines_of("tests/runner/ignored_tests.py")))) or None)
