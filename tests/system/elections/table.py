"""The table of closed connections. Each case stores its row, since the cases run in several processes."""

import fcntl
import json
import os
from pathlib import Path

from system.kit.programs import QUORATE

COLUMNS = [(place, kind) for place in ("members", "sidecar") for kind in ("idle", "busy")]


def add_row(logs: Path, labels: list, cells: list[str], legend: str) -> Path:
    """Stores a row in the `logs` of a case, and rewrites the table beside them. Returns the table's path."""
    program, table = [QUORATE, os.stat(QUORATE).st_mtime_ns], logs.parent / "closed.md"
    with open(table, "a") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        (logs / "row.json").write_text(json.dumps({"program": program, "row": labels + cells}))
        stored = [json.loads(path.read_text()) for path in logs.parent.glob("*/row.json")]
        # The cases that have not run again may have the rows of another build.
        rows = sorted(one["row"] for one in stored if one["program"] == program)

        header = ["Fault", "`tickTime`", "`syncLimit`", "Sync in ms", *map(", ".join, COLUMNS)]
        file.truncate(0)
        print(legend, end="\n\n", file=file)
        for row in header, ["---"] * len(header), *rows:
            print("|", " | ".join(map(str, row)), "|", file=file)
    return table
