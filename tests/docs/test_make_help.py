"""`make help` lists the targets that people run, and no target that does not exist."""

import re
import subprocess

from tests.support import ROOT

LEFT_OUT = re.compile(r"help|linux|system|(setup|check)-.*|test-(crate|marked|trials|.*-release)")
"""Steps of other targets, and other groupings of the checks of `test-release`."""


def test_the_help_lists_the_targets():
    command = ("make", "help")
    shown = subprocess.check_output(command, cwd=ROOT, text=True)
    rules = re.findall(r"^\.PHONY:(.*)$", (ROOT / "Makefile").read_text(), re.MULTILINE)
    targets = {word for rule in rules for word in rule.split() if not word.startswith("$")}
    wanted = {target for target in targets if not LEFT_OUT.fullmatch(target)}
    assert set(re.findall(r"^  (\S+)", shown, re.MULTILINE)) == wanted
