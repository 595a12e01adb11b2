"""Writes schedule files into a new folder, and the faults that a release reads in them.

    RELEASE_CHECKOUT/.venv/bin/python -I tests/support/chaos/make_released_schedules.py FOLDER

It imports that release's modules, and runs a vault. Never make the data again to get a test to
pass: users keep such files beside their tests. The folder has:

    manual.txt      the example in the release's manual
    saved.txt       what `chaos run --save-schedule` wrote after it had played `PLAYED`
    by-hand.txt     every kind of fault, in the forms that people write
    every-kind.txt  the same faults, as the release writes them
    faults.json     the faults of each file
"""

from __future__ import annotations

import re
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec

from chaos.notation import KINDS, read_schedule, write_schedule
from tests.support import ROOT

PLAYED = """\
1    partition 1
2.5  kill 3
4    start 3
5    heal
8    link-slow 2 ms=150
9    cut 4 5
10   disk-slow 4 ms=40
11   clock-jump 5 ms=-500
12   clock-drift 2 rate=1.5
13   transfer 1 shard=0
15   heal
"""
BY_HAND = """\
# The lines need not be in order, and the last fault is not a heal.

8s    start 1 2  # both again
0     disk-copied 3
2.5   kill 1,2
9\tpower-cut 3
10    stop 4
11    restart-loop 5 every_ms=700 times=3
12    pause 1
12    resume 1
13    cut 1 2
14    partition 1,2
15    partition 1,2,3 3,4,5
16    flap 2 times=4 every_ms=250
17    reset-links 3
18    unplug 4
19    plug 4
20    bad-wire loss=0.1 double=0 reorder=0.25
21    slow-wire low_ms=5 high_ms=90
22    link-slow 1 ms=300
23    lookup-slow 2 ms=2000
24    disk-slow ms=80 4 5
25    disk-full 1
26    disk-freed 1
27    disk-fails 2
28    torn-write 3
29    disk-restored 3
30    byte-flipped 4 where=0.00001
31    hsm-gone 5
32    hsm-back 5
33    hsm-slow 5 ms=40
34    clock-jump 1 ms=-60000
35    clock-drift 2 rate=0.5
36    clock-strobe 3 ms=900 times=5 every_ms=100
37    heal
38    replace 2
39    drain 6
40    undrain 6
41.25 transfer 6 shard=1
"""


def from_manual() -> str:
    page = (ROOT / "docs/apps/chaos-tests.md").read_text()
    return re.search(r"`faults.txt`:\n\n```text\n(.*?)```", page, re.DOTALL)[1]


def saved() -> str:
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "faults.txt").write_text(PLAYED)
        words = "chaos", "run", "--schedule=faults.txt", "--save-schedule=saved.txt", "--shards=1"
        subprocess.run([sys.executable, "-m", "quorumvault_cli", *words], cwd=folder, check=True)
        return Path(folder, "saved.txt").read_text()


def main(folder: Path) -> None:
    every_kind = read_schedule(BY_HAND, "BY_HAND")
    assert {type(each.fault) for each in every_kind} == set(KINDS.values())
    texts = {
        "manual.txt": from_manual(),
        "saved.txt": saved(),
        "by-hand.txt": BY_HAND,
        "every-kind.txt": write_schedule(every_kind),
    }
    folder.mkdir()
    for name, text in texts.items():
        (folder / name).write_text(text)
    faults = {name: read_schedule(text, name) for name, text in texts.items()}
    (folder / "faults.json").write_bytes(msgspec.json.format(msgspec.json.encode(faults)) + b"\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
