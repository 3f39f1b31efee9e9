#!/usr/bin/env python3
"""Draws docs/terminal.svg: the first commands of the README, with what they print.

usage: tests/picture [PROGRAM]       PROGRAM is a built quorate, by default target/release/quorate
"""

import html
import pathlib
import signal
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
COMMANDS = ["quorate shell -e 'create /hello world' -e 'get /hello'", "quorate status"]
# Size of a character and of a line in pixels, and the margin around the text.
CHARACTER, LINE, MARGIN = 7.3, 19, 20
STYLE = """
    text { font: 12px ui-monospace, SFMono-Regular, Menlo, Consolas, "DejaVu Sans Mono", monospace; fill: #d1d7e0; }
    text { white-space: pre; }
    .prompt { fill: #3fb950; }
    .command { fill: #ffffff; font-weight: 600; }
    rect { fill: #151b23; stroke: #3d444d; }
"""


def run(program, directory):
    """Returns the commands with the lines that they print."""
    environment = {"HOME": directory, "PATH": ""}
    local = subprocess.Popen([program, "local"], env=environment, stdout=subprocess.PIPE, text=True)
    try:
        # The addresses come after an empty line.
        shown = [local.stdout.readline().rstrip() for _ in range(3)]
        printed = [("quorate local", shown)]
        for command in COMMANDS:
            arguments = ["sh", "-c", command.replace("quorate", '"$0"', 1), program]
            result = subprocess.run(
                arguments, env=environment | {"PATH": "/bin"}, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
            )
            printed.append((command, result.stdout.rstrip().splitlines()))
        return printed
    finally:
        local.send_signal(signal.SIGINT)
        local.wait()


def draw(printed):
    """Returns the picture of a terminal."""
    lines = []
    for command, output in printed:
        prompt = '<tspan class="prompt">$</tspan> <tspan class="command">%s</tspan>'
        lines += [prompt % html.escape(command), *map(html.escape, output), ""]
    lines.pop()
    longest = max(len(line) for _, output in printed for line in output)
    width, height = round(longest * CHARACTER + 2 * MARGIN), len(lines) * LINE + 2 * MARGIN
    rows = "".join(
        f'  <text x="{MARGIN}" y="{MARGIN + (number + 0.7) * LINE:g}">{line}</text>\n'
        for number, line in enumerate(lines)
        if line
    )
    title = "Three commands start an ensemble of three, write and read a node, and show that all members serve"
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" role="img" aria-labelledby="title">\n'
        f'  <title id="title">{title}</title>\n  <style>{STYLE}  </style>\n'
        f'  <rect x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="8"/>\n{rows}</svg>\n'
    )


def main():
    """Runs the commands in an empty home directory, and writes the picture."""
    program = str(pathlib.Path(*sys.argv[1:2] or [ROOT / "target/release/quorate"]).resolve())
    with tempfile.TemporaryDirectory() as directory:
        picture = draw(run(program, directory))
    (ROOT / "docs" / "terminal.svg").write_text(picture)


if __name__ == "__main__":
    main()
