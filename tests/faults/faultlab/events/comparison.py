"""Shows the outcomes of both systems side by side, as a table and as a plot."""

import html
import math
import statistics
from dataclasses import dataclass

from ..report import table
from .load import CAP, PACE
from .trial import Event, Outcome

PLOT = "events.svg"
_COLUMNS = {
    "lost": "Bytes lost",
    "failed_calls": "Calls failed",
    "dead_writers": "Dead writers",
    "outage": "Seconds without service",
}
_COLORS = {"Hadal": "#0072b2", "HDFS": "#d55e00"}


@dataclass
class Row:
    event: Event
    hadal: list[Outcome]
    hdfs: list[Outcome]

    def values(self, figure: str) -> list[list[float]]:
        return [[getattr(it, figure) for it in side] for side in (self.hadal, self.hdfs)]

    def violations(self) -> list[str]:
        return sorted({found for it in self.hadal for found in self.event.violations(it)})

    def worse_in(self) -> list[str]:
        worse = _exceeds(self.hadal, self.hdfs)
        keeps_more = "lost" in _exceeds(self.hdfs, self.hadal)
        return [it for it in worse if not (it == "outage" and keeps_more)]

    def verdict(self) -> str:
        if not (self.hadal and self.hdfs):
            return "-"
        if worse := self.worse_in():
            return f"**worse: {', '.join(_COLUMNS[it].lower() for it in worse)}**"
        if _exceeds(self.hadal, self.hdfs):
            return "slower, but keeps more bytes"
        if _exceeds(self.hdfs, self.hadal):
            return "better"
        return "unknown" if min(it.outage for it in self.hadal) >= CAP else "on par"


def _exceeds(these: list[Outcome], those: list[Outcome]) -> list[str]:
    """Returns the figures that are higher in all of these runs than in any of those."""

    def gap(figure: str) -> float:
        return min(getattr(it, figure) for it in these) - max(getattr(it, figure) for it in those)

    return [it for it in _COLUMNS if these and those and gap(it) > (PACE if it == "outage" else 0)]


def spread(figure: str, values: list[float]) -> str:
    """Formats the median, and the range if the runs differ."""
    if not values:
        return "-"

    def show(value: float, upper: float) -> str:
        if figure == "outage" and upper < CAP:
            return f"{value:.1f}"
        return "> " * (figure == "outage") + f"{value:,.1f}".removesuffix(".0")

    # A median that depends on a capped run is only a lower bound.
    median = show(statistics.median(values), statistics.median_high(values))
    low, high = (show(it, it) for it in (min(values), max(values)))
    return median if low == high else f"{median} ({low} to {high})"


def _sources(rows: list[Row]) -> list[list[str]]:
    """Returns each system's name, date, build, command and load."""
    sources = []
    for name, sides in zip(_COLORS, zip(*((row.hadal, row.hdfs) for row in rows))):
        if outcomes := [it for side in sides for it in side]:
            command = f"tests/faults/run --events all --runs {max(map(len, sides))}"
            command += " --hdfs" * (name == "HDFS")
            builds = "; ".join(sorted({it.build for it in outcomes}))
            load = statistics.median(it.load_per_core for it in outcomes)
            sources.append([name, max(it.date for it in outcomes), builds, command, f"{load:.1f}"])
    return sources


def render(rows: list[Row]) -> str:
    def cells(row: Row) -> list[str]:
        missed = ", ".join(row.violations())
        return [
            f"{row.event.title} (`{row.event.name}`)",
            f"{len(row.hadal)} / {len(row.hdfs)}",
            *(" / ".join(spread(it, side) for side in row.values(it)) for it in _COLUMNS),
            row.verdict(),
            f"**missed: {missed}**" if missed else f"met ({row.event.limit} s)" * bool(row.hadal),
        ]

    sources = [[*first, f"`{command}`", load] for *first, command, load in _sources(rows)]
    header = ["Event", "Runs", *_COLUMNS.values(), "Hadal is", "Hadal's limits"]
    blocks = [
        "## Single events",
        table(["System", "Date", "Build", "Command", "Median load per core"], sources),
        f"![A plot of the following table]({PLOT})",
        "Each cell shows Hadal / HDFS, as the median and the range of the runs. A dash means not "
        "measured. See [how the settings differ](README.md#what-differs-between-the-systems).",
        table(header, (cells(row) for row in rows if row.hadal or row.hdfs)),
    ]
    return "\n\n".join(blocks) + "\n"


def plot(rows: list[Row]) -> str:
    top, step, left, span, shortest = 92, 34, 340, 330, 0.1
    columns = {"outage": 690, "failed_calls": 850, "lost": 970}
    bottom, parts = top + step * len(rows), []

    def x(seconds: float) -> int:
        return left + round(span * math.log(max(seconds / shortest, 1), CAP / shortest))

    def text(x: int, y: int, words: str, color: str = "#222", anchor: str = "start") -> None:
        style = f'fill="{color}" text-anchor="{anchor}"'
        parts.append(f'<text x="{x}" y="{y}" {style}>{html.escape(words)}</text>')

    def line(path: str, color: str, width: int = 1) -> None:
        parts.append(f'<path d="M{path}" stroke="{color}" stroke-width="{width}"/>')

    for n, (name, date, build, command, _) in enumerate(_sources(rows)):
        text(10, 20 + 18 * n, f"{name} {build}, {date}: {command}", _COLORS[name])
    text(left, top - 26, "Seconds without service: median and range, log scale")
    for tick in (shortest, 1, 3, 15, 30, CAP):
        line(f"{x(tick)} {top}V{bottom}", "#ddd")
        text(x(tick), top - 8, str(tick), anchor="middle")
    for figure, at in columns.items():
        text(at, top - 8, _COLUMNS[figure])
    for n, row in enumerate(rows):
        line(f"10 {top + step * n}H1110", "#ddd")
        text(10, top + step * n + 21, row.event.title)
        for side, color in enumerate(_COLORS.values()):
            y = top + step * n + 10 + 14 * side
            if values := row.values("outage")[side]:
                line(f"{x(min(values))} {y}H{x(max(values))}", color, 2)
                median = x(statistics.median(values))
                parts.append(f'<circle cx="{median}" cy="{y}" r="4" fill="{color}"/>')
            for figure, at in columns.items():
                text(at, y + 4, spread(figure, row.values(figure)[side]), color)
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 1120 {bottom + 10}" '
        'font-family="sans-serif" font-size="12">\n'
        '<rect width="100%" height="100%" fill="white"/>\n' + "\n".join(parts) + "\n</svg>\n"
    )
