"""Finds the codes and Event reasons in Rust sources, so that generate.py can fail if the reference lacks one.

A code is a string that reaches a parameter, field or variable called `code`, or that a message has in brackets.
For Events, the field is called `reason`.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence

TOKEN = re.compile(r"""//.*|"(?:\\[\s\S]|[^"\\])*"|'\\?.'|[()\[\]{},;]""")
CODE = r"[a-z][a-z0-9]*(?:-[a-z0-9]+)*"


def string_constants(source: str) -> dict[str, str]:
    return dict(re.findall(r'const (\w+): &str =\s*"([^"]*)"', source))


def expressions(source: str, start: int) -> list[str]:
    """The expressions from `start` to the closing bracket or the end of the statement, split at their commas."""
    found = []
    depth = 0
    for token in TOKEN.finditer(source, start):
        if depth == 0 and token[0] in ",;)]}":
            found.append(source[start : token.start()].strip())
            start = token.end()
            if token[0] != ",":
                break
        elif token[0] in "([{":
            depth += 1
        elif token[0] in ")]}":
            depth -= 1
    return found


def parameter_positions(source: str, name: str, opening: str) -> dict[str, set[int]]:
    """For each function or closure, where its callers pass the parameter `name`. `opening` matches up to the first parameter."""
    positions: dict[str, set[int]] = defaultdict(set)
    for match in re.finditer(opening, source):
        if match[0].endswith("|"):
            parameters = source[match.end() : source.index("|", match.end())].split(",")
        else:
            parameters = [text for text in expressions(source, match.end()) if not text.endswith("self")]
        for index, parameter in enumerate(parameters):
            if re.fullmatch(rf"{name}(: &('static )?str)?", parameter.strip()):
                positions[match[1]].add(index)
    return positions


def arguments(source: str, positions: dict[str, set[int]]) -> Iterator[str]:
    for function, indices in positions.items():
        for call in re.finditer(rf"\b{function}\(", source):
            yield from (text for index, text in enumerate(expressions(source, call.end())) if index in indices)


def strings(expression: str, constants: dict[str, str]) -> Iterator[str]:
    """The literals and constants that an expression can evaluate to, also in the branches of `if` and `match`."""
    for literal, constant in re.findall(r'(?:^|\{|=>|;)\s*\(?\s*(?:"([\w-]+)"|(?:\w+::)*([A-Z][A-Z0-9_]+)\b)', expression):
        if literal or constant in constants:
            yield literal or constants[constant]


def codes(sources: Sequence[str]) -> set[str]:
    everything = "\n".join(sources)
    functions = parameter_positions(everything, "code", r"fn (\w+)(?:<[^(]*>)?\(")
    # Most types have a `new`, so only this one counts.
    functions["Diagnostic::new"] = functions.pop("new", set())
    shared_constants = string_constants(everything)
    found: set[str] = set()
    for source in sources:
        closures = parameter_positions(source, "code", r"let (?:mut )?(\w+) =\s*(?:move )?\|")
        bindings = re.finditer(r"\bcode: |let \(?code\b[^=;]*=", source)
        values = [
            *arguments(source, functions),
            *arguments(source, closures),
            *(value for binding in bindings for value in expressions(source, binding.end())[:1]),
        ]
        constants = shared_constants | string_constants(source)
        found.update(text for value in values for text in strings(value, constants) if re.fullmatch(CODE, text))
        found.update(re.findall(rf' \[({CODE}-{CODE})\](?:\\n)?"', source), re.findall(rf"(?:error|warning)\[({CODE})\]", source))
    return found


def hyphenated_constants(sources: Sequence[str]) -> set[str]:
    """For modules that pass their codes through tuples and return values, and have no other constants of this form."""
    return {text for source in sources for text in string_constants(source).values() if re.fullmatch(f"{CODE}-{CODE}", text)}


def event_reasons(sources: Sequence[str]) -> set[str]:
    """The reasons of the Events that are built directly. Those of problems come from their `Classification`."""
    shared_constants = string_constants("\n".join(sources))
    found: set[str] = set()
    for source in sources:
        constants = shared_constants | string_constants(source)
        for event in re.finditer(r"\bKubernetesEvent \{", source):
            fields = expressions(source, event.end())
            values = [field.removeprefix("reason:") for field in fields if field.startswith("reason:")]
            if "reason" in fields:
                function = source[source.rindex("fn ", 0, event.start()) : event.start()]
                values += arguments(source, parameter_positions(function, "reason", r"fn (\w+)\("))
                values += re.findall(r"let reason =([^;]*);", function)
            found.update(text for value in values for text in strings(value, constants))
    return found
