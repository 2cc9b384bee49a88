"""Presents the results of the steady loads as a table, as JSON and as a chart."""
import dataclasses
import json
import math
import pathlib
import statistics

from traffic import Window
from workloads import Workload

NAMES = {"milena": "Milena", "kafka": "Apache Kafka", "floor": "Floor"}
COLOURS = {"milena": "#0b7285", "kafka": "#d9480f", "floor": "#868e96"}
PANEL_WIDTH, PANEL_HEIGHT, MARGIN = 330, 170, 55


@dataclasses.dataclass
class Result:
    workload: Workload
    server: str
    warm_up: list[Window]
    windows: list[Window]

    def spread(self, field: str) -> str:
        """Return the median of the windows, with their minimum and maximum."""
        values = [getattr(window, field) for window in self.windows]
        return f"{short(statistics.median(values))} ({short(min(values))} to {short(max(values))})"


def short(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}"


def describe(window: Window) -> str:
    drained = f", drained {window.drained_per_second:,.0f}/s" if window.drained_per_second else ""
    return (f"{window.records_per_second:7,.0f} records/s, CPU {window.cpu_us:6.2f} µs, p50 {window.p50_ms:5.1f} ms, "
            f"p99 {window.p99_ms:6.1f}, max {window.max_ms:6.1f}, {window.resident_mib:.0f} MiB, {window.open_files} files{drained}")


def table(results: list[Result]) -> str:
    lines = ["| Workload | Server | Windows: warm-up, measured | CPU per record, µs | p50 of a window, ms | p99 of a window, ms | Resident, MiB |", "|---" * 7 + "|"]
    order = [result.workload for result in results]
    for result in sorted(results, key=lambda result: order.index(result.workload)):
        cells = [result.workload.title, NAMES[result.server], f"{len(result.warm_up)}, {len(result.windows)}",
                 *map(result.spread, ["cpu_us", "p50_ms", "p99_ms"]), f"{result.windows[-1].resident_mib:,.0f}"]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def panel(results: list[Result], field: str, title: str, window_seconds: int) -> str:
    """Draw one measurement over time on a logarithmic axis. Time 0 is the end of each server's warm-up."""
    lines = {result.server: [((number + 1 - len(result.warm_up)) * window_seconds, min(getattr(window, field), 1e6))
                             for number, window in enumerate(result.warm_up + result.windows)] for result in results}
    times, values = zip(*(point for points in lines.values() for point in points))
    first, last = min(0, *times), max(times)
    low = math.floor(math.log10(min(values)))
    high = max(low + 1, math.ceil(math.log10(max(values))))

    def x(seconds: float) -> str:
        return f"{(seconds - first) / (last - first) * PANEL_WIDTH:.1f}"

    def y(value: float) -> str:
        return f"{(high - math.log10(value)) / (high - low) * PANEL_HEIGHT:.1f}"

    parts = [f'<text y="-12" font-weight="bold">{title}</text>', f'<rect width="{x(0)}" height="{PANEL_HEIGHT}" fill="#f1f3f5"/>']
    for tick in (step * 10 ** power for power in range(low, high + 1) for step in (1, 3) if step == 1 or power < high):
        parts.append(f'<path d="M0 {y(tick)}h{PANEL_WIDTH}" stroke="#dee2e6"/>'
                     f'<text x="-6" y="{y(tick)}" dy="4" text-anchor="end">{tick:,g}</text>')
    for seconds in range(math.ceil(first / 60) * 60, last + 1, 60):
        parts.append(f'<text x="{x(seconds)}" y="{PANEL_HEIGHT + 16}" text-anchor="middle">{seconds} s</text>')
    for server, points in lines.items():
        path = " ".join(f"{x(seconds)},{y(value)}" for seconds, value in points)
        parts.append(f'<polyline points="{path}" fill="none" stroke="{COLOURS[server]}" stroke-width="2"/>')
    return "\n".join(parts)


def chart(results: list[Result], window_seconds: int) -> str:
    """Draw CPU and p99 latency for each workload that has a floor."""
    shown = list(dict.fromkeys(result.workload for result in results if result.workload.has_floor))
    parts = [f'<text x="{MARGIN + 110 * place}" y="22" fill="{COLOURS[server]}" font-weight="bold">— {name}</text>'
             for place, (server, name) in enumerate(NAMES.items())]
    parts.append(f'<text x="{PANEL_WIDTH + 2 * MARGIN}" y="22">Shaded: warm-up. The vertical axes are logarithmic.</text>')
    for row, workload in enumerate(shown):
        own = [result for result in results if result.workload == workload]
        for column, (field, title) in enumerate([("cpu_us", "CPU per record, µs"), ("p99_ms", "p99 latency, ms")]):
            place = f"{MARGIN + column * (PANEL_WIDTH + MARGIN)} {65 + row * (PANEL_HEIGHT + MARGIN)}"
            parts.append(f'<g transform="translate({place})">{panel(own, field, f"{workload.title}: {title}", window_seconds)}</g>')
    width, height = 2 * (PANEL_WIDTH + MARGIN) + 25, 40 + len(shown) * (PANEL_HEIGHT + MARGIN)
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" font-family="sans-serif" font-size="12">',
                      '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])


def write(results: list[Result], directory: pathlib.Path, window_seconds: int) -> None:
    (directory / "steady.md").write_text(table(results) + "\n")
    (directory / "steady.json").write_text(json.dumps([dataclasses.asdict(result) for result in results], indent=1))
    (directory / "steady.svg").write_text(chart(results, window_seconds))
