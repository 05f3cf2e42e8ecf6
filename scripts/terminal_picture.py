"""Draw the README's animation of a terminal, docs/application/explore.gif, from real commands.

    python scripts/terminal_picture.py [NAME]

The animation shortens each pause to a second at most. The times that the command prints are its own.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import pty
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import matplotlib as mpl
import pyte
from PIL import Image, ImageDraw, ImageFont

DOCS = Path(__file__).resolve().parents[1] / "docs"
# {picture: its commands, each with the exit code that it must have}
PICTURES = {
    "application/explore.gif": {
        "crosswind new app.toml": 0,
        "crosswind explore app.toml pay --faults=lose-reply": 1,
    },
}
COLUMNS = 126
LINES = 40
CELL_WIDTH = 9
CELL_HEIGHT = 20
MARGIN = 16
COLOURS = {"green": "#a6e22e", "red": "#ff6188", "brown": "#ffd866"}
FONTS = {
    is_bold: ImageFont.truetype(Path(mpl.get_data_path(), "fonts/ttf", name), 15)
    for is_bold, name in ((False, "DejaVuSansMono.ttf"), (True, "DejaVuSansMono-Bold.ttf"))
}


def output(command: str, exit_code: int, folder: str) -> Iterator[bytes]:
    """Run a command in a terminal, and yield what it writes. Raises CalledProcessError for another exit code."""
    yield f"$ {command}\r\n".encode()
    reader, terminal = pty.openpty()
    env = os.environ | {
        "PATH": os.pathsep.join((str(Path(sys.executable).parent), os.environ["PATH"])),
        "TERM": "xterm",
        "COLUMNS": str(COLUMNS),
        "PYTEST_ADDOPTS": "--no-header",
    }
    with subprocess.Popen(command.split(), cwd=folder, env=env, stdout=terminal, stderr=terminal) as process:
        os.close(terminal)
        with contextlib.suppress(OSError):  # Linux ends a terminal's output with EIO
            while data := os.read(reader, 65536):
                yield data.replace(folder.encode(), b".")
    if process.returncode != exit_code:
        raise subprocess.CalledProcessError(process.returncode, command)


def render(screen: pyte.Screen) -> Image.Image:
    picture = Image.new(
        "RGB", (COLUMNS * CELL_WIDTH + 2 * MARGIN, LINES * CELL_HEIGHT + 2 * MARGIN), "#272822"
    )
    pen = ImageDraw.Draw(picture)
    for row, cells in screen.buffer.items():
        for column, cell in cells.items():
            position = MARGIN + column * CELL_WIDTH, MARGIN + row * CELL_HEIGHT
            pen.text(position, cell.data, COLOURS.get(cell.fg, "#f8f8f2"), FONTS[cell.bold])
    return picture


def draw(name: str) -> None:
    """Run the commands of a picture, and save it."""
    screen = pyte.Screen(COLUMNS, LINES)
    frames = list[Image.Image]()
    times_s = list[float]()
    stream = pyte.ByteStream(screen)
    with TemporaryDirectory() as folder:
        chunks = [
            (data, time.monotonic())
            for command, code in PICTURES[name].items()
            for data in output(command, code, folder)
        ]

    # Output that comes within a tenth of a second replaces the last frame.
    for data, time_s in chunks:
        stream.feed(data)
        if times_s and time_s - times_s[-1] < 0.1:
            frames.pop()
        else:
            times_s.append(time_s)
        frames.append(render(screen))

    # Cut off the empty lines below the cursor.
    box = 0, 0, frames[-1].width, screen.cursor.y * CELL_HEIGHT + 2 * MARGIN
    frames = [frame.crop(box) for frame in frames]
    if name.endswith(".gif"):
        # A frame shows for as long as it really did, but at most 1 s. The last one shows for 10 s.
        pauses_ms = [1000 * min(later_s - earlier_s, 1) for earlier_s, later_s in itertools.pairwise(times_s)]
        frames[0].save(
            DOCS / name, save_all=True, append_images=frames[1:], duration=[*pauses_ms, 10_000], loop=0
        )
    else:
        frames[-1].save(DOCS / name)


if __name__ == "__main__":
    for picture_name in sys.argv[1:] or PICTURES:
        draw(picture_name)
