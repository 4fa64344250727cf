#!/usr/bin/env python3
"""Runs `ferrolb check --strict` on each configuration in the manual. An example without a pool is checked together with one."""

import argparse
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

CONFIG_POOL = "address-pools: [{name: example, protocol: layer2, addresses: [192.0.2.10-192.0.2.50]}]"
RESOURCE_POOL = """\
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: example, namespace: metallb-system}
spec: {addresses: [192.0.2.10-192.0.2.50]}
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: example, namespace: metallb-system}
"""

# How to recognise each kind of example, and what completes it. The first match applies.
COMPLETIONS = {
    r"^ *(address-pools:|kind: IPAddressPool)": "",
    r"^(apiVersion: metallb\.io/|kind: (ConfigMap|Service)$)": f"---\n{RESOURCE_POOL}",
    r"^(settings|prometheus):": f"configInline:\n  {CONFIG_POOL}",
    r"^peers:": CONFIG_POOL,
}


def configurations(page: str) -> Iterator[tuple[int, str]]:
    """The configurations in fenced and indented code blocks, each with its line number."""
    for block in re.finditer(r"(?m)^ *```.*\n((?:.*\n)*?) *```$|((?:^    .*\n)+)", page):
        code = textwrap.dedent(block[1] or block[2] or "")
        for pattern, completion in COMPLETIONS.items():
            if re.search(pattern, code, re.MULTILINE):
                yield page.count("\n", 0, block.start()) + 1, code + completion
                break


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="a build of this commit, such as target/debug/ferrolb")
    binary = parser.parse_args().binary.absolute()
    if not binary.is_file():
        parser.error(f"{binary} does not exist")
    checked = failed = 0
    for page in sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/*.md")]):
        for line, text in configurations(page.read_text()):
            result = subprocess.run([binary, "check", "--strict", "-"], input=text, capture_output=True, text=True, check=False)
            checked += 1
            if result.returncode != 0:
                failed += 1
                print(f"{page.relative_to(ROOT)}:{line}:\n{result.stdout}{result.stderr}", file=sys.stderr)
    print(f"{checked} configurations checked, {failed} failed")
    return int(failed > 0 or checked == 0)


if __name__ == "__main__":
    sys.exit(main())
