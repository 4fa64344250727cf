#!/usr/bin/env python3
"""Checks the links between the repository's Markdown files, and those that messages have into the manual, with their anchors.

The messages of earlier releases count too: tests/released-links lists their links.
A link also fails if its text names another page than the one that it leads to.
"""

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path


def tracked(pattern):
    names = subprocess.check_output(["git", "ls-files", pattern], text=True)
    return [Path(name) for name in names.splitlines()]


def prose(page):
    return re.sub(r"(?ms)^```.*?^```", "", page.read_text())


def anchors(page):
    """As GitHub makes them from headings, and those that keep the links to a former heading working."""
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    explicit = set(re.findall(r'<a id="([^"]+)">', prose(page)))
    return explicit | {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def links():
    """Each link with the file that has it, and the folder that it is relative to."""
    for page in tracked("*.md"):
        for link in re.findall(r"\]\(([^)\s]+)\)", prose(page)):
            if "://" not in link:
                yield page, page.parent, link
    for source in tracked("*.rs"):
        for link in re.findall(r"\{MANUAL\}/([\w.#-]+)", source.read_text()):
            yield source, Path("docs"), link
    for pattern in ["*.rs", "charts/*", "manifests/*", "tests/released-links"]:
        for source in tracked(pattern):
            for link in re.findall(r"\bdocs/[\w-]+\.md(?:#[\w-]+)?", source.read_text()):
                yield source, Path(), link


def is_broken(source, folder, link):
    path, _, anchor = link.partition("#")
    target = folder / path if path else source
    return not target.exists() or bool(anchor) and anchor not in anchors(target)


def page_names(page: Path) -> set[str]:
    """The title of a page, and its file name as words, in lower case."""
    title = re.findall(r"(?m)^# (.*)", prose(page))[:1]
    return {name.replace("`", "").lower() for name in [*title, page.stem.replace("-", " ")]}


def names_another_page(text: str, target: Path, anchor: str, manual: set[str]) -> bool:
    """Whether a link's text has the name of another Markdown file, or is one of the page names in `manual` but not the target's."""
    files = re.findall(r"[\w/-]+\.md\b", text)
    if files:
        return not all(target.resolve().match(file.lstrip("/")) for file in files)
    name = text.replace("`", "").lower()
    # A section may have the same name as a page.
    is_section = name.replace(" ", "-") == anchor
    return name in manual and not is_section and not (target.suffix == ".md" and name in page_names(target))


def misleading_links() -> Iterator[str]:
    manual = {name for page in tracked("docs/*.md") for name in page_names(page)}
    for page in tracked("*.md"):
        for text, link in re.findall(r"\[([^][]+)\]\(([^)\s]+)\)", prose(page)):
            path, _, anchor = link.partition("#")
            target = page.parent / path if path else page
            if target.is_file() and names_another_page(text, target, anchor, manual):
                yield f"{page}: the text of [{text}]({link}) names another page"


broken = [f"{source}: broken link {link}" for source, folder, link in links() if is_broken(source, folder, link)]
sys.exit("\n".join([*broken, *misleading_links()]) or None)
