#!/usr/bin/env python3
"""Runs `ferrolb check --strict` on each configuration in the manual. An example without a pool is checked together with one.

Readers apply the examples of a page one after another. Custom resources are therefore checked together with the earlier ones of their
page, and an example that repeats one of those must keep its fields and values, because `kubectl apply` removes the others.
"""

import argparse
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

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


class Example(NamedTuple):
    line: int
    # The input of `ferrolb check`.
    configuration: str
    # One message for each object from which the example removes something.
    removals: list[str]


def resources(code: str) -> dict[str, str]:
    """MetalLB's custom resources and the Secrets in a code block, by kind and name."""
    found = {}
    for document in re.split(r"(?m)^---\n", code):
        kind = re.search(r"(?m)^kind: (\w+)", document)
        name = re.search(r"(?ms)^metadata:.*?\bname: ([\w.-]+)", document)
        if kind and name and re.search(r"(?m)^(apiVersion: metallb\.io/|kind: Secret$)", document):
            found[f"{kind[1]} {name[1]}"] = document
    return found


def words(document: str) -> set[str]:
    """The field names and values of an object, which are the same in YAML's block style and flow style."""
    return set(re.findall(r"[\w./-]+(?::+[\w./-]+)*", re.sub(r"#.*", "", document)))


def examples(page: str) -> Iterator[Example]:
    """The configurations in fenced and indented code blocks."""
    applied: dict[str, str] = {}
    for block in re.finditer(r"(?m)^ *```.*\n((?:.*\n)*?) *```$|((?:^    .*\n)+)", page):
        code = textwrap.dedent(block[1] or block[2] or "")
        own = resources(code)
        removals = [
            f"{name} lacks what an earlier example has set: {', '.join(sorted(removed))}"
            for name, document in own.items()
            if (removed := words(applied.get(name, "")) - words(document))
        ]
        if own:
            code += "".join(f"---\n{document}" for name, document in applied.items() if name not in own)
            applied |= own
        for pattern, completion in COMPLETIONS.items():
            if re.search(pattern, code, re.MULTILINE):
                yield Example(page.count("\n", 0, block.start()) + 1, code + completion, removals)
                break


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="a build of this commit, such as target/debug/ferrolb")
    binary = parser.parse_args().binary.absolute()
    if not binary.is_file():
        parser.error(f"{binary} does not exist")
    checked = failed = 0
    for page in sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/*.md")]):
        for line, text, removals in examples(page.read_text()):
            result = subprocess.run([binary, "check", "--strict", "-"], input=text, capture_output=True, text=True, check=False)
            checked += 1
            if result.returncode != 0 or removals:
                failed += 1
                print(f"{page.relative_to(ROOT)}:{line}:", *removals, result.stdout + result.stderr, sep="\n", file=sys.stderr)
    print(f"{checked} configurations checked, {failed} failed")
    return int(failed > 0 or checked == 0)


if __name__ == "__main__":
    sys.exit(main())
