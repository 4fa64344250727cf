#!/usr/bin/env python3
"""Adds codes and Events to a copy of the sources, to show that docs/tools/generate.py fails unless the reference has them."""

import importlib
import shutil
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "docs/tools"))
generate = importlib.import_module("generate")

CODES = {
    "literal": 'fn a() { MigrationProblem::warning("literal", message); }',
    "constant": 'const NEW: &str = "constant"; fn a() { report.add_errors(NEW, messages); }',
    "in-tuple": 'const OTHER: &str = "in-tuple";',
    "in-text": 'fn a() { writeln!(stderr, "warning: text [in-text]") }',
    "field": 'fn a() { Diagnostic { code: "field", ..found } }',
    "branch": 'fn a() { let code = if b { "syntax" } else { "branch" }; }',
    "closure": 'fn a() { let mut tell = |text, code| add(code, text); tell(f("(", 1), "closure"); }',
    "helper": 'fn refute(&self, node: Node, code: &\'static str) {} fn a() { self.refute(node, "helper"); }',
}
EVENTS = {
    "Direct": 'fn a() { KubernetesEvent { about, reason: "Direct", message } }',
    "Passed": 'fn tell(&self, reason: &str) { KubernetesEvent { about, reason, message } } fn a() { self.tell("Passed"); }',
}


def problems_page(source: str) -> str:
    """The page for the project with one more source file."""
    with tempfile.TemporaryDirectory() as folder, mock.patch.object(generate, "ROOT", Path(folder)):
        for part in ["compat/src", "core/src", "src", "docs"]:
            shutil.copytree(ROOT / part, Path(folder, part))
        Path(folder, "core/src/migrate/added.rs").write_text(source)
        return "\n".join(generate.problems_page())


class Reference(unittest.TestCase):
    def test_documented_code_is_accepted(self) -> None:
        self.assertIn("`route-origin`", problems_page('fn a() { MigrationProblem::warning("route-origin", message); }'))

    def test_each_missing_name_is_reported(self) -> None:
        for additions in [CODES, EVENTS]:
            with self.assertRaises(generate.SourceError) as raised:
                problems_page("\n".join(additions.values()))
            self.assertIn(str(sorted(additions)), str(raised.exception))


if __name__ == "__main__":
    unittest.main()
