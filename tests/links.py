#!/usr/bin/env python3
"""Checks the links between the repository's Markdown files, and those that messages have into the manual, with their anchors."""

import re
import subprocess
import sys
from pathlib import Path


def tracked(pattern):
    names = subprocess.check_output(["git", "ls-files", pattern], text=True)
    return [Path(name) for name in names.splitlines()]


def prose(page):
    return re.sub(r"(?ms)^```.*?^```", "", page.read_text())


def anchors(page):
    """As GitHub makes them."""
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links():
    """Each link with the file that has it, and the folder that it is relative to."""
    for page in tracked("*.md"):
        for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
            if "://" not in link:
                yield page, page.parent, link
    for source in tracked("*.rs"):
        for link in re.findall(r"\{MANUAL\}/([\w.#-]+)", source.read_text()):
            yield source, Path("docs"), link


def is_broken(source, folder, link):
    path, _, anchor = link.partition("#")
    target = folder / path if path else source
    return not target.exists() or bool(anchor) and anchor not in anchors(target)


broken = [f"{source}: broken link {link}" for source, folder, link in links() if is_broken(source, folder, link)]
sys.exit("\n".join(broken) or None)
