#!/usr/bin/env python3
"""Runs links.py on a small repository, to show which links it accepts and which it reports."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

CHECKER = Path(__file__).resolve().with_name("links.py")
PAGES = {
    "docs/failover.md": '# Failover\n\n<a id="figures"></a>\n\n## Measurements\n',
    "docs/dead-nodes.md": "# Pods of a dead node\n",
    "docs/configuration.md": "# Configuration\n\n## `failover`\n",
}


def check(content: str, file: str = "README.md") -> subprocess.CompletedProcess[str]:
    """Checks a repository with `PAGES` and this file."""
    with tempfile.TemporaryDirectory() as folder:
        for name, text in {**PAGES, file: content}.items():
            Path(folder, name).parent.mkdir(exist_ok=True)
            Path(folder, name).write_text(text)
        subprocess.run(["git", "init", "--quiet"], cwd=folder, check=True, capture_output=True)
        subprocess.run(["git", "add", "."], cwd=folder, check=True)
        return subprocess.run([sys.executable, CHECKER], cwd=folder, check=False, capture_output=True, text=True)


class Links(unittest.TestCase):
    def assert_reported(self, link: str, message: str) -> None:
        with self.subTest(link):
            result = check(link)
            self.assertEqual(result.returncode, 1)
            self.assertIn(message, result.stderr)

    def test_links_of_programs_charts_and_releases(self) -> None:
        for file in ["src/main.rs", "charts/NOTES.txt", "manifests/alerts.yaml", "tests/released-links"]:
            with self.subTest(file):
                self.assertEqual(check("see docs/failover.md#measurements.", file).returncode, 0)
                self.assertIn("broken link", check("docs/failover.md#missing", file).stderr)
                self.assertIn("broken link", check("docs/missing.md", file).stderr)

    def test_text_that_names_another_file_is_reported(self) -> None:
        for text in ["failover.md", "docs/failover.md", "`failover.md`", "see failover.md", "nodes.md", "lab/dead-nodes.md"]:
            self.assert_reported(f"[{text}](docs/dead-nodes.md)", "names another page")

    def test_text_that_is_the_name_of_another_page_is_reported(self) -> None:
        self.assert_reported("[Failover](docs/dead-nodes.md)", "names another page")
        self.assert_reported("[pods of a dead node](docs/failover.md#measurements)", "names another page")
        self.assert_reported("[dead nodes](docs/failover.md)", "names another page")

    def test_missing_page_or_anchor_is_reported(self) -> None:
        self.assert_reported("[text](docs/missing.md)", "broken link")
        self.assert_reported("[text](docs/failover.md#missing)", "broken link")

    def test_correct_links_pass(self) -> None:
        result = check("""
            [failover.md](docs/failover.md), [docs/failover.md](docs/failover.md#measurements), [Failover](docs/failover.md),
            [dead nodes](docs/dead-nodes.md), [how long failover takes](docs/dead-nodes.md), [`failover`](docs/configuration.md#failover),
            [failover.md](https://example.com/other.md), [the manual](docs), [a former heading](docs/failover.md#figures)
        """)
        self.assertEqual((result.returncode, result.stderr), (0, ""))


if __name__ == "__main__":
    unittest.main()
