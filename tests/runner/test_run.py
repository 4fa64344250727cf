#!/usr/bin/env python3
"""Tests the verdict of tests/run, in a copy in which the lab, cargo and the system's tools are mocks. Needs no root."""
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TESTS = Path(__file__).resolve().parent.parent
SUCCEEDING = ["bin/dpkg", "bin/ip", "bin/vtysh", "lab/build", "lab/down", "lab/frr", "lab/ready", "lab/up"]
KILL_ITSELF = "kill -KILL $$"
KILL_ITS_CALLER = "kill -KILL $PPID"


def cargo(tests: str = "hosts::works", result: str = "true") -> str:
    return f"""case "$*" in
        *--list*) printf '%s: test\\n' {tests} ;;
        test*) echo "cargo $*"; {result}; echo 'test result: ok. 1 passed; 0 failed' ;;
        esac"""


def link_system_programs(folder: Path, missing: str) -> None:
    folder.mkdir()
    programs = {program.name: program for parent in os.defpath.split(":") for program in Path(parent).iterdir()}
    for name, program in programs.items():
        if name != missing:
            (folder / name).symlink_to(program)


def write_mocks(root: Path, mocks: dict[str, str]) -> None:
    for name, commands in mocks.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(f"#!/bin/sh\n{commands}\n")
        (root / name).chmod(0o755)


def run(arguments: str, mocks: dict[str, str], missing: str = "") -> subprocess.CompletedProcess[str]:
    """`missing` is a program that the PATH lacks, although dpkg has its package."""
    healthy = dict.fromkeys(SUCCEEDING, "true") | {
        "bin/cargo": cargo(),
        "bin/id": "echo 0",
        "lab/ferrolb": 'mkdir -p "$LAB_RUN/images"',
        "lab/isolated": 'exec "$@"',
    }
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        shutil.copytree(TESTS / "runner", root / "tests/runner")
        for script in [TESTS / "run", *TESTS.glob("*.sh")]:
            shutil.copy(script, root / "tests")
        write_mocks(root, healthy | mocks)
        if missing:
            (root / "bin" / missing).unlink()
        link_system_programs(root / "system", missing)
        environment = {"PATH": f"{root}/bin:{root}/system", "HOME": folder}
        return subprocess.run([root / "tests/run", *arguments.split()], env=environment, capture_output=True, text=True, timeout=120, check=False)


def skips(result: subprocess.CompletedProcess[str]) -> str:
    return result.stdout.partition("\nskipped:\n")[2]


TOOLS = ["bird", "chromium", "helm", "microsocks", "tinyproxy", "vtysh"]
MODULES = """blocks client client::endpoint_policy dead_nodes failover helm::kustomize helm::on_cluster in_place needs_bird needs_chromium needs_helm
    needs_proxies outages pipes routers services services::traffic_policies slow values""".split()
CLUSTER = {"bin/cargo": cargo(" ".join(f"{module}::a" for module in MODULES))} | {f"bin/{tool}": "true" for tool in TOOLS}


class Verdict(unittest.TestCase):
    def assert_fails(self, mocks: dict[str, str], step: str) -> None:
        result = run("cluster hosts", mocks)
        self.assertEqual(result.returncode, 1, result.stdout)
        self.assertIn(step, result.stdout.partition("\nfailed:\n")[2])

    def test_healthy_lab_passes(self) -> None:
        result = run("cluster hosts", {})
        self.assertEqual(result.returncode, 0, result.stdout)
        self.assertIn("1 passed, 0 failed, 0 skipped", result.stdout)

    def test_lab_that_cannot_start_fails(self) -> None:
        self.assert_fails({"lab/isolated": "exit 1"}, "with_hosts")
        self.assert_fails({"lab/up": "exit 1"}, "with_hosts")

    def test_killed_lab_fails(self) -> None:
        self.assert_fails({"lab/up": KILL_ITS_CALLER}, "with_hosts")

    def test_killed_part_fails(self) -> None:
        self.assert_fails({"lab/isolated": f'rm -r "$LAB_RUN"; {KILL_ITS_CALLER}'}, "hosts")

    def test_killed_step_fails(self) -> None:
        self.assert_fails({"bin/cargo": cargo(result=KILL_ITSELF)}, "old kernel")


class Selection(unittest.TestCase):
    def test_word_implies_its_tier(self) -> None:
        for word, tier in [("systemd", "stacks"), ("failover", "Kubernetes"), ("ansible", "recipes")]:
            output = run(word, {"bin/id": "echo 1000"}).stdout
            self.assertIn(f"== {tier}: skipped", output)
            self.assertNotIn("unit tests", output)

    def test_module_matches_only_whole_names(self) -> None:
        mocks = {"bin/cargo": cargo("hosts::a hosts::old::b hosts_of_others::c acceptance::hosts::d")}
        self.assertIn("--exact hosts::a hosts::old::b --", run("hosts", mocks).stdout)
        self.assertEqual(run("--list hosts", mocks).stdout, "e2e hosts::a\ne2e hosts::old::b\n")

    def test_renamed_module_fails(self) -> None:
        for arguments in ["hosts", "--list hosts"]:
            self.assertEqual(run(arguments, {"bin/cargo": cargo("machines::a")}).returncode, 1)

    def test_admission_policies_are_tested_from_kubernetes_1_30_on(self) -> None:
        of_policies = ["client::endpoint_policy::a", "--exact dead_nodes::a"]
        for option, expected in [("", of_policies), ("--kubernetes 1.30.0", of_policies), ("--kubernetes 1.29.4", [])]:
            result = run(f"api_server {option}", CLUSTER)
            self.assertEqual(result.returncode, 0, result.stdout)
            self.assertEqual([test for test in of_policies if test in result.stdout], expected, option)
            self.assertEqual("admission policies" in skips(result), not expected, option)

    def test_option_without_a_tier_is_rejected(self) -> None:
        self.assertEqual(run("--kubernetes 1.24.3", {}).returncode, 2)


class LeftOut(unittest.TestCase):
    def test_missing_tool_is_a_skip(self) -> None:
        for part, tools in [
            ("api_server", ["bird", "helm", "microsocks", "tinyproxy"]),
            ("services", ["chromium"]),
            ("routes", ["vtysh"]),
            ("charts", ["helm"]),
        ]:
            healthy = run(part, CLUSTER)
            self.assertEqual((healthy.returncode, skips(healthy)), (0, ""), healthy.stdout)
            for tool in tools:
                self.assertIn(f": {tool} is not in the PATH", skips(run(part, CLUSTER, missing=tool)), part)

    def test_all_names_the_tests_that_it_has_not_run(self) -> None:
        ignored = "'e2e compare::systemd::a' 'netns scenarios::memory::a' 'simulation one' 'simulation scenarios::memory::a'"
        mocks = {
            # Without root, only the tiers with the simulation run ignored tests.
            "bin/id": "echo 1000",
            "bin/cargo": cargo("scenarios::memory::a"),
            # The lints would run this test again.
            "tests/runner/test_run.py": "true",
            "bin/python3": "false",
            "tests/runner/ignored_tests.py": f"printf '%s\\n' {ignored}",
            "tests/lint/manual-tests": "simulation one  a tool that shows one history",
        }
        left_out = run("all", mocks).stdout.partition("\nleft out")[2].partition("\nskipped:")[0]
        self.assertEqual(left_out, ", 2 tests:\n  e2e compare::systemd::a\n  netns scenarios::memory::a")


class MergeCheck(unittest.TestCase):
    def test_stops_at_the_start_without_a_recent_go(self) -> None:
        for version, starts in [("", False), ("go1.9.7", False), ("go1.19.8", False), ("go1.26.0", True), ("go1.100rc1", True)]:
            with tempfile.TemporaryDirectory() as folder:
                root = Path(folder)
                shutil.copytree(TESTS.parent / ".ci", root / ".ci")
                link_system_programs(root / "system", "go")
                write_mocks(root, {"tests/run": "echo started"} | ({"bin/go": f"echo {version}"} if version else {}))
                environment = {"PATH": f"{root}/bin:{root}/system"}
                result = subprocess.run([root / ".ci/run"], env=environment, capture_output=True, text=True, timeout=120, check=False)
            self.assertEqual((result.returncode == 0, "started" in result.stdout), (starts, starts), version)
            self.assertEqual("Go 1.26" in result.stderr, not starts, version)


class Packages(unittest.TestCase):
    @unittest.skipUnless(Path("/var/lib/apt").is_dir(), "needs Debian")
    def test_labs_and_the_runner_take_turns_with_apt(self) -> None:
        mocks = {
            "bin/dpkg": 'case "$*" in *frr* | *mmdebstrap*) exit 1 ;; esac',
            "bin/apt-get": 'mkdir "$HOME/lock" || exit 100; sleep 0.3; rmdir "$HOME/lock"',
            "bin/cargo": cargo("compare::systemd::a acceptance::a acceptance::guide acceptance::replacement acceptance::with_ipvs acceptance::vip"),
            "lab/host": f"""exec bash -c '. "$0"; install_packages mmdebstrap' '{TESTS.parent}/lab/common.sh'""",
        }
        result = run("stacks systemd", mocks)
        self.assertEqual(result.returncode, 0, result.stdout)
        self.assertIn("2 passed, 0 failed, 0 skipped", result.stdout)


if __name__ == "__main__":
    unittest.main()
