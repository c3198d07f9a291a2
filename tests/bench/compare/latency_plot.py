"""Draws latency against offered load as SVG, with logarithmic axes."""
import math
from html import escape

COLUMNS = 2
CELL_WIDTH, CELL_HEIGHT = 480, 290
LEFT, TOP, WIDTH, HEIGHT = 75, 35, 380, 205    # the plot area within a cell
LINE_HEIGHT = 20
# The palette of Okabe and Ito, which color-blind readers can distinguish, with gray for yellow.
COLORS = ["#000000", "#0072b2", "#56b4e9", "#d55e00", "#e69f00", "#009e73", "#cc79a7", "#999999"]
TLS_SUFFIX = ", TLS"    # such a line is dashed, and has the color of the line without TLS


def text(x, y, content, anchor="start", weight="normal"):
    return (f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}" font-weight="{weight}">'
            f'{escape(content)}</text>')


def line(points, style='stroke="#ddd"'):
    coordinates = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    return f'<polyline fill="none" {style} points="{coordinates}"/>'


def axis(values, steps, start, length):
    """Returns the ticks that enclose `values`, and a function from a value to its coordinate."""
    ticks = [step * 10 ** power for power in range(-4, 9) for step in steps]
    low = max(tick for tick in ticks if tick <= min(values))
    high = min(tick for tick in ticks if tick >= max(values) and tick > low)
    return ([tick for tick in ticks if low <= tick <= high],
            lambda value: start + length * math.log(value / low, high / low))


def panel(title, lines, styles, left, top):
    rates, latencies = zip(*(point for points in lines.values() for point in points))
    x_ticks, x = axis(rates, (1, 2, 5), left, WIDTH)
    y_ticks, y = axis(latencies, (1, 3), top + HEIGHT, -HEIGHT)
    yield text(left, top - 12, title, weight="bold")
    yield text(left + WIDTH / 2, top + HEIGHT + 36, "offered messages per second", "middle")
    for tick in x_ticks:
        yield line([(x(tick), top), (x(tick), top + HEIGHT)])
        yield text(x(tick), top + HEIGHT + 17, f"{tick / 1000:g}k", "middle")
    for tick in y_ticks:
        yield line([(left, y(tick)), (left + WIDTH, y(tick))])
        yield text(left - 8, y(tick) + 4, f"{tick:,g} ms", "end")
    for name, points in lines.items():
        yield line([(x(rate), y(ms)) for rate, ms in points], styles[name])
        for rate, ms in points:
            yield (f'<circle cx="{x(rate):.1f}" cy="{y(ms):.1f}" r="2" fill="#fff" {styles[name]} '
                   'style="stroke-dasharray: none"/>')


def render(panels, legend, caption):
    """`panels` maps each title to {line name: [(rate, milliseconds)]}, and `legend` maps each
    line name to its description."""
    colors = dict(zip(dict.fromkeys(name.removesuffix(TLS_SUFFIX) for name in legend), COLORS))
    styles = {name: f'stroke="{colors[name.removesuffix(TLS_SUFFIX)]}" stroke-width="2"' +
              (' stroke-dasharray="5 3"' if name.endswith(TLS_SUFFIX) else "") for name in legend}
    parts = []
    for i, (title, lines) in enumerate(panels.items()):
        parts += panel(title, lines, styles, LEFT + i % COLUMNS * CELL_WIDTH,
                       TOP + i // COLUMNS * CELL_HEIGHT)
    top = math.ceil(len(panels) / COLUMNS) * CELL_HEIGHT + LINE_HEIGHT
    for i, (name, description) in enumerate(legend.items()):
        x, y = LEFT + i % COLUMNS * CELL_WIDTH, top + i // COLUMNS * LINE_HEIGHT
        parts += [line([(x - 36, y - 4), (x - 8, y - 4)], styles[name]),
                  text(x, y, f"{name}: {description}")]
    width, height = COLUMNS * CELL_WIDTH, y + 2.5 * LINE_HEIGHT
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height:.0f}" '
        'font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="#fff"/>', *parts,
        text(width / 2, height - LINE_HEIGHT, caption, "middle"), "</svg>\n"])
