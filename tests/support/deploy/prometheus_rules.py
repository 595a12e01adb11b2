"""The Prometheus rules of deploy/, and a way to run the tools that check them."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import yaml

from tests.support import ROOT

PROMETHEUS = ROOT / "deploy" / "prometheus"
RULES = PROMETHEUS / "rules.yml"
ALL_RULES = [
    rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]
]
RECORDED = [rule["record"] for rule in ALL_RULES if "record" in rule]
ALERTS = {rule["alert"]: rule for rule in ALL_RULES if "alert" in rule}
PROMTOOLS = {"2": "promtool", "3": "/usr/local/lib/quorumvault-prometheus-3/usr/bin/promtool"}
"""By the major version of Prometheus. In version 3, a range excludes its start."""
METRIC = re.compile(r"\b(?:quorumvault|process)_[a-z0-9_]+")
RECORD = re.compile("|".join(map(re.escape, RECORDED)))


def with_records(*alerts):
    """Return the recording rules that the alerts need, in their order, followed by the alerts."""
    rules = list(alerts)
    for rule in reversed(ALL_RULES):
        if "record" in rule and any(rule["record"] in each["expr"] for each in rules):
            rules.insert(0, rule)
    return rules


def try_tool(tool, *arguments):
    program = shutil.which(tool)
    assert program, f"{tool} is missing: run deploy/system-packages.sh --test-all"
    # promtool creates and syncs a database for each case.
    memory = {"TMPDIR": "/dev/shm"} if Path("/dev/shm").is_dir() else {}
    variables = os.environ | memory | {"GOGC": "400"}  # fewer collections save a sixth of the time
    return subprocess.run(
        [program, *arguments], env=variables, capture_output=True, text=True, check=False
    )


def run_tool(tool, *arguments):
    done = try_tool(tool, *arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
