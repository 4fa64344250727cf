"""Draws the measurements of `timeline` as an SVG: one panel for each event, with a line for each product."""
import itertools
import math
from collections.abc import Iterator
from typing import Literal, NamedTuple, TypedDict


class Run(TypedDict):
    """What the clients saw of one product in one event. Times are in seconds since the event began."""

    seconds: float
    # When each failed attempt to connect started.
    new: list[float]
    # When each open connection broke.
    open: list[float]


class Panel(NamedTuple):
    title: str
    connections: Literal["new", "open"]
    x_label: str
    y_label: str


EVENTS = {
    "crash": Panel("A node crashes", "new", "seconds since the crash", "new connections failed so far"),
    "update": Panel("The speakers are updated", "open", "seconds since the rolling update began", "open connections lost so far"),
}
# The picture has no background, so each colour needs enough contrast with both white and GitHub's dark theme.
GREY = "#737d87"
# The name, the colour, and the dashes that tell the lines apart without colours.
PRODUCTS = {"metallb-0.12": ("MetalLB 0.12.1", "#c96410", "6 3"), "ferrolb": ("FerroLB", "#2f7de1", "none")}
RUNS = {f"{product}/{event}" for product in PRODUCTS for event in EVENTS}

PANEL_WIDTH, HEIGHT = 430, 300
LEFT, RIGHT, TOP, BOTTOM = 60, 410, 60, 250
FIRST_SECOND = -1


def text(x: float, y: float, content: object, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {attributes}>{content}</text>'


def tick_step(largest: float) -> int:
    """The smallest round step that needs at most six ticks."""
    steps = (digit * int(10**power) for power in itertools.count() for digit in (1, 2, 5))
    return next(step for step in steps if largest <= 6 * step)


def result(event: str, times: list[float]) -> str:
    if EVENTS[event].connections == "open":
        return f"{len(times)} connections lost"
    # Rounded up, so that the statement is true.
    return f"recovers in {math.ceil(max(times, default=0) * 10) / 10} s"


def panel(event: str, runs: dict[str, Run], most_failures: int) -> Iterator[str]:
    last_second = max(runs[f"{product}/{event}"]["seconds"] for product in PRODUCTS)
    step = tick_step(most_failures)
    highest = step * max(math.ceil(most_failures / step), 1)

    def x(second: float) -> float:
        return LEFT + (RIGHT - LEFT) * (max(second, FIRST_SECOND) - FIRST_SECOND) / (last_second - FIRST_SECOND)

    def y(failures: int) -> float:
        return BOTTOM - (BOTTOM - TOP) * failures / highest

    yield text(LEFT, 20, EVENTS[event].title, 'font-size="16" font-weight="bold"')
    for failures in range(0, highest + 1, step):
        yield f'<path d="M{LEFT} {y(failures):.1f}H{RIGHT}" stroke="{GREY}" stroke-opacity="0.3"/>'
        yield text(LEFT - 8, y(failures) + 4, failures, 'text-anchor="end"')
    for second in range(0, int(last_second) + 1, tick_step(last_second)):
        yield text(x(second), BOTTOM + 18, second, 'text-anchor="middle"')
    yield text((LEFT + RIGHT) / 2, BOTTOM + 40, EVENTS[event].x_label, 'text-anchor="middle"')
    yield text(-(TOP + BOTTOM) / 2, 18, EVENTS[event].y_label, 'text-anchor="middle" transform="rotate(-90)"')
    for product, (name, colour, dashes) in PRODUCTS.items():
        run = runs[f"{product}/{event}"]
        times = sorted(run[EVENTS[event].connections])
        stroke = f'fill="none" stroke="{colour}" stroke-width="2.5" stroke-dasharray="{dashes}"'
        steps = "".join(f"H{x(second):.1f}V{y(count):.1f}" for count, second in enumerate(times, 1))
        yield f'<path d="M{LEFT} {BOTTOM}{steps}H{x(run["seconds"]):.1f}" {stroke}/>'
        if times:
            yield f'<circle cx="{x(times[-1]):.1f}" cy="{y(len(times)):.1f}" r="4" fill="{colour}"/>'
        label = f'<tspan font-weight="bold">{name}</tspan>: {result(event, times)}'
        yield text(RIGHT, y(len(times)) - 10, label, f'text-anchor="end" fill="{colour}"')


def draw(runs: dict[str, Run]) -> str:
    # Both panels have the same scale.
    most_failures = max(len(runs[f"{product}/{event}"][EVENTS[event].connections]) for product in PRODUCTS for event in EVENTS)
    size = f'width="{PANEL_WIDTH * len(EVENTS)}" height="{HEIGHT}" viewBox="0 0 {PANEL_WIDTH * len(EVENTS)} {HEIGHT}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13" fill="{GREY}">',
        "<title>Failed connections over time, with FerroLB and with MetalLB 0.12.1</title>",
    ]
    for column, event in enumerate(EVENTS):
        lines += [f'<g transform="translate({column * PANEL_WIDTH})">', *panel(event, runs, most_failures), "</g>"]
    return "\n".join([*lines, "</svg>\n"])
