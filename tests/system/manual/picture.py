"""`tests/system/run manual/picture.py` draws docs/terminal.svg: the README's first commands and output."""

import html
import subprocess

from system.kit.programs import TESTS

COMMANDS = ["quorate shell -e 'create /hello world' -e 'get /hello'", "quorate status"]
# Size of a character and of a line in pixels, and the margin around the text.
CHARACTER, LINE, MARGIN = 7.3, 19, 20
STYLE = """
    text { font: 12px ui-monospace, SFMono-Regular, Menlo, Consolas, "DejaVu Sans Mono", monospace; }
    text { fill: #d1d7e0; white-space: pre; }
    .prompt { fill: #3fb950; }
    .command { fill: #ffffff; font-weight: 600; }
    rect { fill: #151b23; stroke: #3d444d; }
"""


def test_draw(network):
    local = network.desk.spawn_server("quorate local", "local", stdout=subprocess.PIPE)
    # The addresses come after an empty line.
    printed = [("quorate local", [local.stdout.readline().rstrip() for _ in range(3)])]
    printed += [(command, network.desk.run(command).rstrip().splitlines()) for command in COMMANDS]
    (TESTS.parent / "docs/terminal.svg").write_text(draw(printed))


def draw(printed):
    """Returns the picture of a terminal."""
    lines = []
    for command, output in printed:
        prompt = f'<tspan class="prompt">$</tspan> <tspan class="command">{html.escape(command)}</tspan>'
        lines += [prompt, *map(html.escape, output), ""]
    lines.pop()
    longest = max(len(line) for command, output in printed for line in [f"$ {command}", *output])
    width, height = round(longest * CHARACTER + 2 * MARGIN), len(lines) * LINE + 2 * MARGIN
    rows = "".join(
        f'  <text x="{MARGIN}" y="{MARGIN + (number + 0.7) * LINE:g}">{line}</text>\n'
        for number, line in enumerate(lines)
        if line
    )
    title = (
        "Three commands start an ensemble of three, write and read a node, and show that all members serve"
    )
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img"'
        ' aria-labelledby="title">\n'
        f'  <title id="title">{title}</title>\n  <style>{STYLE}  </style>\n'
        f'  <rect x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="8"/>\n{rows}</svg>\n'
    )
