#!/usr/bin/env python3
"""Writes the reference pages of the manual from the binary's help, the Rust sources, the CRDs and the alert rules.

The sources are read with regular expressions. A definition in a form that they do not cover is an error, so that nothing is left out silently.
"""

import argparse
import difflib
import re
import subprocess
import sys
import textwrap
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, NamedTuple

import printed_names
from printed_names import string_constants

ROOT = Path(__file__).resolve().parents[2]


class SourceError(Exception):
    """A source lacks something that its page needs."""


def find(pattern: str, text: str, missing: str) -> re.Match[str]:
    match = re.search(pattern, text)
    if not match:
        raise SourceError(f"cannot find {missing}")
    return match


def rust_sources(*patterns: str) -> Iterator[str]:
    """The Rust files that match, without their tests."""
    for path in sorted({path for pattern in patterns for path in ROOT.glob(pattern)}):
        if not {"tests", "tests.rs", "simulation"} & set(path.relative_to(ROOT).parts):
            yield path.read_text().partition("#[cfg(test)]\nmod tests {")[0]


def code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [header, ["---"] * len(header), *rows]
    return "\n".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |" for line in lines)


def command_sections(binary: Path, command: list[str]) -> Iterator[str]:
    """The help of a command, and that of its subcommands."""
    # The environment would change the width, and the defaults of controller and speaker.
    result = subprocess.run(
        ["ferrolb", *command, "--help"],
        executable=binary,
        env={"COLUMNS": "120", "NO_COLOR": "1"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=True,
    )
    text = "\n".join(line.rstrip() for line in result.stdout.expandtabs().strip().splitlines())
    yield f"## `{' '.join(['ferrolb', *command])}`"
    yield f"```text\n{text}\n```"
    listing = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"(?m)^  (\S+)", listing):
        if name != "help":
            yield from command_sections(binary, [*command, name])


def commands_page(binary: Path) -> Iterator[str]:
    yield "# Commands"
    yield "This is the output of `--help`. The reference describes how the commands [find the cluster](reference.md#connecting-to-the-cluster)."
    yield from command_sections(binary, [])


def setting_sections(records: dict[str, str], record: str, path: str) -> Iterator[str]:
    """The table of one `record!`, and then those of the records in it."""
    fields = re.findall(r'((?: *///.*\n)*) *"([\w-]+)" => \w+: (.*),', records[record])
    if len(fields) != records[record].count(" => "):
        raise SourceError(f"cannot read all fields of {record}")
    rows: list[list[str]] = []
    nested: list[str] = []
    for comment, key, kind in fields:
        name = f"{path}.{key}" if path else key
        element = kind.removeprefix("Vec<").removesuffix(">")
        if element in records:
            nested.extend(setting_sections(records, element, name if element == kind else f"{name}[]"))
            continue
        text = " ".join(comment.replace("///", "").split())
        parts = find(r"(.+) Value: (.+)\. Default: (.+)\.$", text, f"'Value: ... Default: ...' in the comment of the setting {name}")
        meaning, value, default = parts.groups()
        rows.append([f"`{key}`", value, default, meaning])
    if path:
        yield f"## `{path}`"
    yield table(["setting", "value", "default", "meaning"], rows)
    yield from nested


def settings_page() -> Iterator[str]:
    source = (ROOT / "core/src/config/parse/settings/fields.rs").read_text()
    records = dict(re.findall(r"(?s)pub struct (\w+) \{\n(.*?)\n    \}", source))
    yield "# Settings"
    yield (
        "These are the settings that MetalLB does not have. You can [change them](configuration.md#change-a-setting) without restarting pods, "
        "but some [restart BGP sessions](bgp.md#changes-that-restart-sessions).\n"
        "A heading is the path in the YAML, where `[]` stands for each entry of a list."
    )
    yield "Write durations like `500ms`, `1m30s` or `2 minutes`. MetalLB's own fields, such as `hold-time`, do not accept the last form."
    yield from setting_sections(records, "SettingsFile", "")


class Block(NamedTuple):
    """A value of a manifest in YAML's block style, which is all that the CRDs use. Python's standard library has no YAML parser."""

    text: str

    def fields(self) -> dict[str, "Block"]:
        entries = re.findall(r"(?m)^(\w[\w-]*):(.*(?:\n[ -].*)*)", self.text)
        return {key: Block(textwrap.dedent(value).strip()) for key, value in entries}

    def entries(self) -> list["Block"]:
        return [Block(textwrap.dedent(f"  {entry}").strip()) for entry in re.split(r"(?m)^- ", self.text)[1:]]

    def at(self, *path: str) -> "Block":
        """The value under these keys, which is empty if one of them is missing."""
        return self.fields().get(path[0], Block("")).at(*path[1:]) if path else self

    def scalar(self) -> str:
        if "\n" in self.text or self.text.startswith(tuple('"[{|>&*')):
            raise SourceError(f"cannot read {self.text!r} in a CRD: write it on one line, plain or in single quotes")
        return self.text[1:-1].replace("''", "'") if self.text.startswith("'") else self.text


def is_label_selector(schema: Block) -> bool:
    return "matchLabels" in schema.at("properties").fields()


def value_of(schema: Block) -> str:
    kind = schema.at("type").scalar()
    if kind == "array":
        return f"list of {value_of(schema.at('items'))}s"
    if is_label_selector(schema):
        return "label selector"
    if choices := schema.at("enum").entries():
        return " or ".join(f"`{choice.scalar()}`" for choice in choices)
    if schema.at("minimum").text and schema.at("maximum").text:
        return f"{schema.at('minimum').scalar()} to {schema.at('maximum').scalar()}"
    return kind


def field_rows(schema: Block, prefix: str = "") -> Iterator[list[str]]:
    required = [entry.scalar() for entry in schema.at("required").entries()]
    for key, field in schema.at("properties").fields().items():
        name = prefix + key
        meaning = field.at("description").scalar()
        if not meaning:
            raise SourceError(f"the field {name} of a CRD has no description")
        default = field.at("default").scalar()
        notes = ["Required."] if key in required else [f"Default: `{default}`."] if default else []
        yield [f"`{name}`", value_of(field), " ".join([meaning, *notes])]
        element = field.fields().get("items", field)
        if not is_label_selector(element):
            yield from field_rows(element, f"{name}." if element is field else f"{name}[].")


# FerroLB writes the first three. AddressPools are read only for clusters that come from MetalLB 0.13.
UNLISTED_KINDS = ("ConfigurationState", "ServiceL2Status", "ServiceBGPStatus", "AddressPool")


def resources_page() -> Iterator[str]:
    yield "# Custom resources"
    yield (
        "These are the fields under `spec`, as `kubectl explain` shows them. Create the objects in FerroLB's namespace. "
        "[Pools and settings](configuration.md) and [BGP](bgp.md) have examples.\n"
        "The fields are those of MetalLB 0.16, with [a few differences](../DEVIATIONS.md#custom-resources). "
        "A label selector has `matchLabels` and `matchExpressions`, as everywhere in Kubernetes."
    )
    for document in map(Block, (ROOT / "manifests/metallb-native.yaml").read_text().split("\n---\n")):
        kind = document.at("spec", "names", "kind").scalar()
        if not kind or kind in UNLISTED_KINDS:
            continue
        for version in document.at("spec", "versions").entries():
            if version.at("storage").scalar() != "true":
                continue
            rows = list(field_rows(version.at("schema", "openAPIV3Schema", "properties", "spec")))
            if not rows:
                raise SourceError(f"cannot find the fields of {kind}")
            yield f"## {kind}"
            yield f"`apiVersion: {document.at('spec', 'group').scalar()}/{version.at('name').scalar()}`"
            yield table(["field", "value", "meaning"], rows)


class Metric(NamedTuple):
    # A string literal with its quotes, or the path of a constant.
    expression: str
    kind: str
    labels: list[str]
    meaning: str


def label_names(code: str) -> list[str]:
    return sorted(set(re.findall(r'(?<![\w!])\("(\w+)",', code)))


def metrics_of_macros(source: str) -> Iterator[Metric]:
    """The metrics in `samples!`, whose labels are a literal, the variable `labels`, or the result of a function."""
    for block in re.finditer(r"samples! \{ out, &(.*),\n((?:\s*///.*\n.*;\n)+)", source):
        labels = block[1]
        if labels == "labels":
            labels = source[: block.start()].rpartition("let labels =")[2].partition(";")[0]
        elif function := re.match(r"\w+", labels):
            labels = find(rf"(?s)fn {function[0]}\b.*?\n\}}", source, f"the labels {labels}")[0]
        for meaning, kind, expression in re.findall(r"/// (.*)\n\s*(\w+) (\S+) =>", block[2]):
            yield Metric(expression, kind, label_names(labels), meaning)


def metrics_of_calls(source: str) -> Iterator[Metric]:
    """The metrics that a function adds by itself, in the line after `let help`."""
    for function in re.split(r"\bfn ", source):
        for meaning, expression, rest in re.findall(r'let help = "(.*)";\n.*?(?:family|add)\(([^,]+),(.*)', function):
            kind = find(r"Type::(\w+)", rest + function, f"the type of the metric {expression}")[1]
            yield Metric(expression, kind, label_names(function), meaning)


def metrics_page() -> Iterator[str]:
    constants = string_constants((ROOT / "compat/src/names.rs").read_text())
    rows: dict[str, list[str]] = {}
    for source in rust_sources("src/**/*.rs"):
        if "Exposition" not in source and "samples!" not in source:
            continue
        metrics = [*metrics_of_macros(source), *metrics_of_calls(source)]
        defined = re.findall(r'(?:\bGauge |\bCounter |\.family\(\s*)("\w+"|metric::\w+)', source)
        if unread := set(defined) - {metric.expression for metric in metrics}:
            raise SourceError(f"cannot read the metrics {sorted(unread)}: define them with `samples!`")
        for metric in metrics:
            name = constants.get(metric.expression.removeprefix("metric::"))
            name = name or find(r'^"(\w+)"$', metric.expression, f"the name of the metric {metric.expression}")[1]
            rows[name] = [f"`{name}`", metric.kind.lower(), code_list(metric.labels), metric.meaning]
    yield "# Metrics"
    yield (
        "Controller and speakers serve `/metrics` on port 7472, and `ferrolb vip` on port 7474. [Monitoring](monitoring.md) shows how to scrape them.\n"
        "Names that begin with `metallb_` are MetalLB's. The label `vrf` exists only for a peer in a VRF."
    )
    yield table(["name", "type", "labels", "meaning"], (rows[name] for name in sorted(rows)))


def alerts_page() -> Iterator[str]:
    yield "# Alerts"
    yield (
        "These are the rules of `manifests/prometheus-operator.yaml`; the chart has the same alerts. [Monitoring](monitoring.md) shows how to install them.\n"
        "Each has the annotations `summary`, `description` and `message`. When one fires, start with `ferrolb status`."
    )
    for rule in (ROOT / "manifests/prometheus-operator.yaml").read_text().split("- alert: ")[1:]:
        name = rule.partition("\n")[0]
        severity = find(r"severity: (\w+)", rule, f"the severity of {name}")[1]
        expression = find(r"expr: (\w.*)", rule, f"the expression of {name}")[1]
        description = find(r"description: '(.*)'", rule, f"the description of {name}")[1]
        delay = re.search(r"\bfor: (\w+)", rule)
        yield f"## {name}"
        yield "> " + re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", lambda variable: variable[1].upper(), description)
        yield f"The alert has the severity `{severity}`, and fires {f'after {delay[1]}' if delay else 'at once'}:"
        yield f"```promql\n{expression}\n```"


class Section(NamedTuple):
    title: str
    introduction: str = ""


PROBLEM_SECTIONS = {
    "assignment": Section(
        "The Service has no address",
        "While the newest configuration is rejected, the Event also names the invalid object, because that configuration may contain "
        "what the Service needs.",
    ),
    "status": Section("The status of the Service is wrong"),
    "announcement": Section(
        "The address is not announced",
        "Most of these Events wait for 10 to 30 seconds, because every rollout causes the problems briefly.",
    ),
    "reachability": Section("Clients get no reply"),
    "backends": Section(
        "Behind the Service",
        "Controller and speakers may not read the pods and NetworkPolicies of applications. `ferrolb explain` finds these problems "
        "with your own credentials, and `ferrolb check` finds the first three in files.",
    ),
    "settings": Section("A setting has no effect"),
    "installation": Section(
        "The installation",
        "`ferrolb status`, `explain` and `preflight` find these problems.",
    ),
}
PROBLEM_SOURCES = ("core/src/reason.rs", "core/src/reason/**/*.rs", "src/commands/**/*.rs")
PROBLEM_CODE = r'(?:Classification|Description)::(error|warning)(?:_without_event)?\(\s*"([\w-]+)"'


class ManualEntry(NamedTuple):
    code: str
    section: str
    cause: str
    fix: str


def problem_sources() -> list[str]:
    """The sources that define problems, with each variant of `Code` replaced by its name in quotes."""
    names = dict(re.findall(r'(\w+) => ("[\w-]+"),', "".join(rust_sources("core/src/reason/code.rs"))))
    return [re.sub(r"\bCode::(\w+)", lambda match: names.get(match[1], match[0]), source) for source in rust_sources(*PROBLEM_SOURCES)]


def manual_entries() -> Iterator[ManualEntry]:
    """The doc comments in which the sources explain their problems. `core/src/reason.rs` describes the form."""
    for source in problem_sources():
        defined = {code for _, code in re.findall(PROBLEM_CODE, source)}
        for code, section, comment in re.findall(r"/// # Manual: `([\w-]+)` \((\w+)\)\n((?: *///(?! #).*\n)+)", source):
            if code not in defined or section not in PROBLEM_SECTIONS:
                raise SourceError(f"the entry of {code} must be in a file that defines it, and name one of {list(PROBLEM_SECTIONS)}")
            text = " ".join(re.sub(r"(?m)^ *///", "", comment).split())
            cause, fix = find(r"^Cause: (.+?) Fix: (.+)", text, f"cause and fix of {code}").groups()
            yield ManualEntry(code, section, cause, fix)


def problem_classes() -> tuple[dict[str, set[str]], dict[str, set[str]]]:
    """The severities and the Event reasons of each problem code."""
    source = "\n".join(problem_sources())
    constants = string_constants(source)
    severities: dict[str, set[str]] = defaultdict(set)
    events: dict[str, set[str]] = defaultdict(set)
    for severity, code in re.findall(PROBLEM_CODE, source):
        severities[code].add(severity)
    for match in re.finditer(r'Classification::\w+\(\s*"([\w-]+)",\s*([\w"]+)', source):
        code, event = match.groups()
        if event == "event":
            event = source[: match.start()].rpartition("let event =")[2].partition(";")[0]
        events[code].update(re.findall(r'"(\w+)"', event))
        events[code].update(constants[word] for word in re.findall(r"\w+", event) if word in constants)
        if not events[code]:
            raise SourceError(f"cannot find the Event of {code}")
    return severities, events


def diagnostics_table(entries: list[dict[str, Any]]) -> str:
    return table(["code", "cause"], ([code_list(entry["codes"]), entry["cause"]] for entry in entries))


def check_codes(tables: dict[str, list[dict[str, Any]]]) -> None:
    """Fails if a printed code has no entry. An entry's codes can be patterns, because each field of the configuration has its own."""
    sources = list(rust_sources("compat/src/**/*.rs", "core/src/**/*.rs", "src/**/*.rs"))
    migration = list(rust_sources("core/src/migrate/**/*.rs", "core/src/prediction/**/*.rs"))
    variants = re.findall(r'=> "([\w-]+)",', "".join(rust_sources("core/src/reason/code.rs")))
    printed = printed_names.codes(sources) | printed_names.hyphenated_constants(migration) | set(variants)
    patterns = [pattern for entries in tables.values() for entry in entries for pattern in entry["codes"]]
    patterns += [entry.code for entry in manual_entries()]
    if missing := sorted(code for code in printed if not any(fnmatch(code, pattern) for pattern in patterns)):
        raise SourceError(f"docs/tools/diagnostics.toml lacks the codes {missing}")


def check_events() -> None:
    """Fails if an Event that belongs to no problem is missing from the reference."""
    section = (ROOT / "docs/reference.md").read_text().partition("\n## Events\n")[2].partition("\n## ")[0]
    reasons = printed_names.event_reasons(list(rust_sources("core/src/**/*.rs", "src/**/*.rs")))
    if missing := sorted(reason for reason in reasons if f"`{reason}`" not in section):
        raise SourceError(f"the section Events of docs/reference.md lacks {missing}")


def problems_page() -> Iterator[str]:
    entries = sorted(manual_entries())
    severities, events = problem_classes()
    if missing := set(severities) - {entry.code for entry in entries}:
        raise SourceError(f"these problems have no entry for the manual, see core/src/reason.rs: {sorted(missing)}")
    tables = tomllib.loads((ROOT / "docs/tools/diagnostics.toml").read_text())
    check_codes(tables)
    check_events()
    yield "# Problems"
    yield (
        "Each problem has a code, which the commands print in brackets. A problem with an Event is also in the log field `code` and in the metric `ferrolb_problem`.\n"
        "Events about an IP are on its Service, and those about links and BGP sessions are on the Node.\n"
        "An Event is repeated when the cause changes, and every 45 minutes, because Kubernetes deletes Events after an hour.\n"
        "Problems without an Event are found only by the commands, which can also adjust a severity to what they see in the cluster."
    )
    for name, section in PROBLEM_SECTIONS.items():
        yield f"## {section.title}"
        if section.introduction:
            yield section.introduction
        rows = (
            [f"`{code}`", " or ".join(sorted(severities[code])), code_list(sorted(events[code])) or "none", cause, fix]
            for code, section_name, cause, fix in entries
            if section_name == name
        )
        yield table(["code", "severity", "Event", "cause", "what to do"], rows)
    yield "## The configuration is rejected"
    yield "The Event `ConfigRefused` and [`ferrolb check`](check.md) report these codes, each with the position and the fix."
    yield diagnostics_table(tables["diagnostics"])
    yield "## Migration"
    yield "[`ferrolb migrate`](migration.md) also reports these codes. The target is the release of MetalLB in `--target`."
    yield diagnostics_table(tables["migration"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="a build of this commit, such as target/debug/ferrolb")
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if a page is stale")
    arguments = parser.parse_args()
    pages = {
        "commands.md": commands_page(arguments.binary.absolute()),
        "settings.md": settings_page(),
        "custom-resources.md": resources_page(),
        "metrics.md": metrics_page(),
        "alerts.md": alerts_page(),
        "problems.md": problems_page(),
    }
    is_stale = False
    for name, blocks in pages.items():
        path = ROOT / "docs" / name
        text = "\n\n".join(["<!-- Generated by docs/tools/generate.py. Do not edit. -->", *blocks]) + "\n"
        current = path.read_text() if path.exists() else ""
        if text == current:
            continue
        if arguments.check:
            is_stale = True
            sys.stderr.writelines(difflib.unified_diff(current.splitlines(True), text.splitlines(True), name, "generated", n=0))
            print(f"docs/{name} is stale: run docs/tools/generate.py {arguments.binary}", file=sys.stderr)
        else:
            path.write_text(text)
    return int(is_stale)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (SourceError, OSError, subprocess.CalledProcessError, tomllib.TOMLDecodeError) as error:
        sys.exit(f"error: {error}")
