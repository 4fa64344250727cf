#!/usr/bin/env python3
"""Prints each test of the workspace that `cargo test` ignores, as "TARGET NAME"."""
import json
import subprocess


def lines_of(*command: str) -> list[str]:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()


for line in lines_of("cargo", "test", "--workspace", "--locked", "--quiet", "--no-run", "--message-format=json-render-diagnostics"):
    artifact = json.loads(line)
    if artifact.get("executable") and artifact["profile"]["test"]:
        for test in lines_of(artifact["executable"], "--ignored", "--list", "--format=terse"):
            print(artifact["target"]["name"], test.removesuffix(": test"))
