"""The stack's tenant may undo deletions as soon as no node of 0.10.0 can come back."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tomllib
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from stackctl import tasks
from stackctl.volumes import shared_config
from tests.support import ROOT

CONFIG = (ROOT / "deploy/config/node.toml").read_text()
OTHER = '\n[[tenants]]\niss = "other"\n'


def configured(folder: Path, level: int, text: str) -> str:
    """What `configure` makes of this node.toml for a node, with the volumes in `folder`."""
    for name in ("seats/node-1/etc", "ceremony/cluster", "given", "tmp"):
        (folder / name).mkdir(parents=True, exist_ok=True)
    (folder / "seats/node-1/etc/id").write_text("1")
    (folder / "ceremony/cluster/cluster.json").write_text(json.dumps({"level": level}))
    (folder / "given/node.toml").write_bytes(text.encode())
    script = (ROOT / "deploy/image/scripts/shared.sh").read_text()
    script = script.replace("/tmp/", f"{folder}/tmp/").replace("/seats/", f"{folder}/seats/")
    argv = [shutil.which("bash"), "-euc", f"{script}\nceremony=$PWD/ceremony\nconfigure 1 given"]
    path = f"{Path(sys.executable).parent}:{os.defpath}"
    subprocess.run(argv, cwd=folder, env={"PATH": path}, check=True)
    return (folder / "seats/config-1/node.toml").read_bytes().decode()


@pytest.mark.parametrize(
    ("level", "text", "rights"),
    [
        (5, CONFIG, [None]),
        (6, CONFIG, [True]),
        (6, "\ufeff" + CONFIG.replace("\n", "\r\n"), [True]),
        (6, CONFIG.replace('iss = "demo"', "  iss='demo' # ours"), [True]),
        (6, CONFIG + OTHER, [True, None]),
        (6, f"{CONFIG}{OTHER}allow_undo = true\n", [True, True]),
        (6, f"{CONFIG}allow_undo = false\n", [False]),
    ],
    ids=["unfinalized", "finalized", "windows", "edited", "other", "both", "refused"],
)
def test_only_the_tenant_demo_of_a_finalized_vault_gets_the_right(tmp_path, level, text, rights):
    copy = configured(tmp_path, level, text)
    assert [each.get("allow_undo") for each in tomllib.loads(copy)["tenants"]] == rights
    assert configured(tmp_path, level, copy) == copy
    original, handed_out = ({"node.toml": each.encode()} for each in (text, copy))
    assert shared_config(handed_out) == shared_config(original)


@pytest.mark.parametrize(("options", "seats"), [((), [1, 2]), (("--dry-run",), [])])
def test_finalizing_hands_each_node_its_configuration_again(monkeypatch, options, seats):
    monkeypatch.setattr(tasks, "begin", Mock())
    monkeypatch.setattr(tasks, "preflight", Mock())
    stack = Mock(operator=nullcontext, running_seats=lambda: [1, 2], node_id=lambda n: n + 5)
    stack.config, stack.operate.return_value.returncode = str, 0
    tasks.finalize(stack, options)
    steps = [[call.put_config(n, str(n)), call.operate("reload", str(n + 5))] for n in seats]
    expected = [call.operate("finalize", *options), call.take_files()]
    assert stack.method_calls == expected + [each for pair in steps for each in pair]
