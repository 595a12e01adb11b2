"""The blocks of docs/start/quickstart.md run in their order, as they are written, on terminals.

The first block installs the program and runs the demo, which the second one runs again. The output
that this page and the README show must appear on the terminals. The README's faults come last.
"""

from __future__ import annotations

import json
import re
import sys
import urllib.error
import urllib.request
from contextlib import ExitStack, suppress
from pathlib import Path

import psutil
import pytest

from tests.support import ROOT
from tests.support.docs.pages import blocks
from tests.support.terminal import CTRL_C, Terminal

pytestmark = pytest.mark.system

PAGE = "docs/start/quickstart.md"
PASSWORD = "quiet Zugspitze borrows seven umbrellas"
STORY = (
    "1. Alice's phone makes a random 32-byte backup key",
    "The same key is back",
    "Two data centers fail",
    "password10: wrong, 0 left",
    "After ten wrong guesses",
    "the vault locks the account",
)
TYPED = [
    *[PASSWORD] * 3,  # register asks twice, and recover once
    "a wrong one",
    *[PASSWORD] * 3,  # backup enable asks twice, and restore once
    PASSWORD,  # with two nodes killed
]
PATIENCE_S = 120
"""Several commands may run between two questions."""
HEADLINE = r"(?m)^(?:\w+: \d more nodes? may fail|\d+ of \d+ shards unavailable)$"
REPORT_FAILURES = """trap 'echo "exit code $? from $BASH_COMMAND"' ERR\n"""


def outputs(page: str) -> list[str]:
    return re.findall(r"(?ms)^```text\n(.*?)^```$", (ROOT / page).read_text(encoding="utf-8"))


def without_times(text: str) -> str:
    return " ".join(re.sub(r"\d+\.\d s", "", text).split())


def page_at(url: str) -> str:
    """The answer of a node's ops listener, or nothing if the node is down or not ready."""
    try:
        with urllib.request.urlopen(url, timeout=10) as answer:  # noqa: S310
            return answer.read().decode()
    except urllib.error.HTTPError as refusal:
        refusal.close()
    except OSError:
        pass
    return ""


def end_nodes_below(folder: Path) -> None:
    """After a failure the demo is killed, and cannot end its nodes."""
    for config in folder.glob("*/connection.json"):
        for node in json.loads(config.read_bytes())["nodes"]:
            with suppress(psutil.NoSuchProcess):
                if node["pid"] and str(folder) in " ".join(psutil.Process(node["pid"]).cmdline()):
                    psutil.Process(node["pid"]).kill()


@pytest.mark.gate
def test_every_step_works_as_written_and_ctrl_c_leaves_nothing_behind(tmp_path: Path):
    shown = outputs(PAGE) + outputs("README.md")
    written = [each for section in blocks(PAGE).values() for each in section if each not in shown]
    watch, start, try_it, back_up, break_it, heal = written
    (python,) = [each for each in blocks("README.md")["Use it"] if "import Vault" in each]
    assert watch == "make demo\n"
    home, temporary = tmp_path / "home", tmp_path / "tmp"
    (home / "Documents").mkdir(parents=True)
    (home / "Documents" / "letter.txt").write_text("Dear Bob")
    temporary.mkdir()
    (tmp_path / ".venv").symlink_to(sys.prefix)
    options = {"HOME": str(home), "XDG_STATE_HOME": str(home / "state"), "TMPDIR": str(temporary)}
    script = f"{REPORT_FAILURES}{try_it}python - <<'END'\n{python}END\n{back_up}{break_it}"
    script += heal + blocks("README.md")["Break it"][0]

    with ExitStack() as running:
        running.callback(end_nodes_below, temporary)
        first = Terminal(str(tmp_path), start, module="tests.support.shell_script", **options)
        running.enter_context(first)
        story = first.expect("stay up until you press Ctrl-C", PATIENCE_S)
        consoles = re.findall(r"http://\S+", first.expect("In another terminal"))
        assert "<title>Quorumvault" in page_at(consoles[4])
        nodes = json.loads((tmp_path / "connection.json").read_bytes())["nodes"]
        assert all(psutil.pid_exists(node["pid"]) for node in nodes)

        second = Terminal(str(tmp_path), script, module="tests.support.shell_script", **options)
        running.enter_context(second)
        for password in TYPED:
            second.hidden("assword: ", password, PATIENCE_S)
        assert second.end(2 * PATIENCE_S) == 0, second.screen
        assert page_at(f"{consoles[0]}readyz")
        nodes += json.loads((tmp_path / "connection.json").read_bytes())["nodes"]

        first.press(CTRL_C)
        assert first.end() == 0, first.screen
        assert not any(psutil.pid_exists(node["pid"]) for node in nodes)
        assert "quorumvault cluster status --connection connection.json" in first.screen
        assert "The demo's vault is deleted, so connection.json no longer works." in first.screen

    assert [sentence for sentence in STORY if sentence not in story] == []
    screens = without_times(story + second.screen)
    excerpts = [without_times(part) for block in shown for part in block.split("…\n")]
    assert [part for part in excerpts if part not in screens] == []
    assert story.count("refused: all guesses are used") == 5
    assert re.findall(r"exit code (\d+) from (.*)", second.screen) == [
        ("6", "quorumvault record recover --account bob"),
        ("4", "quorumvault cluster status"),
    ], second.screen
    before, after = re.findall(HEADLINE, second.screen)
    assert before == "healthy: 2 more nodes may fail"
    assert re.fullmatch(r"degraded: 0 more nodes may fail|\d+ of \d+ shards unavailable", after)
    assert len(set(re.findall(r"Z  registered +demo (\w+)", second.screen))) == 2, second.screen
    assert "not yet confirmed" not in second.screen
    keys = re.findall(r"(?m)^[\w-]{43}$", second.screen)
    assert keys == [keys[0]] * 3
    assert (home / "Restored" / "Documents" / "letter.txt").read_text() == "Dear Bob"
    assert list(temporary.iterdir()) == []
