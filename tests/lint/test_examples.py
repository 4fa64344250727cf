#!/usr/bin/env python3
"""Shows how docs/tools/check_examples.py treats the examples of one page that build on each other."""

import importlib
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "docs/tools"))
check_examples = importlib.import_module("check_examples")

PEER = """\
apiVersion: metallb.io/v1beta2
kind: BGPPeer
metadata:
  namespace: metallb-system
  name: router
spec:
  myASN: 64512
  bfdProfile: fast   # optional
"""


def peer(spec: str, name: str = "router") -> str:
    """A BGPPeer in YAML's flow style."""
    return f"apiVersion: metallb.io/v1beta2\nkind: BGPPeer\nmetadata: {{name: {name}, namespace: metallb-system}}\nspec: {{{spec}}}\n"


def page(*blocks: str) -> str:
    return "\n".join(f"```yaml\n{block}```\n" for block in blocks)


def removals(*blocks: str) -> list[str]:
    return [removal for example in check_examples.examples(page(*blocks)) for removal in example.removals]


def last_configuration(*blocks: str) -> str:
    return str(list(check_examples.examples(page(*blocks)))[-1].configuration)


class Examples(unittest.TestCase):
    def test_removed_field_is_reported(self) -> None:
        [removal] = removals(PEER, peer("myASN: 64512"))
        self.assertIn("BGPPeer router", removal)
        self.assertIn("bfdProfile", removal)

    def test_replaced_value_is_reported(self) -> None:
        [removal] = removals(PEER, peer("myASN: 64512, bfdProfile: slow"))
        self.assertIn("fast", removal)

    def test_added_field_is_accepted(self) -> None:
        self.assertEqual(removals(PEER, peer("myASN: 64512, bfdProfile: fast, vrf: red")), [])

    def test_other_objects_are_not_compared(self) -> None:
        calico = peer("asNumber: 64500").replace("metallb.io/v1beta2", "crd.projectcalico.org/v1")
        self.assertEqual(removals(PEER, peer("myASN: 64512", name="leaf"), calico), [])

    def test_resources_are_checked_with_the_latest_version_of_earlier_ones(self) -> None:
        changed = peer("myASN: 64512, bfdProfile: fast, vrf: red")
        configuration = last_configuration(PEER, changed, peer("myASN: 64512", name="leaf"))
        self.assertIn(changed, configuration)
        self.assertNotIn(PEER, configuration)

    def test_other_format_is_checked_without_earlier_resources(self) -> None:
        self.assertNotIn("BGPPeer", last_configuration(PEER, "peers: []\n"))


if __name__ == "__main__":
    unittest.main()
