"""The output of help and completion in a shell, and their speed."""

from __future__ import annotations

import json
import os
import resource
import subprocess
import sys

import pytest

from quorumvault_cli.examples import EXAMPLES
from tests.support import ROOT
from tools.manual import commands_page

PROGRAM = (sys.executable, "-m", "quorumvault_cli")
HELP_CPU_S = 1.0
"""Help takes a third of a second on an idle machine; the limit allows for a busy one."""


@pytest.fixture
def program(tmp_path):
    """Add this tree's `quorumvault` to the PATH."""
    script = tmp_path / "bin" / "quorumvault"
    script.parent.mkdir()
    script.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m quorumvault_cli "$@"\n')
    script.chmod(0o755)
    path = os.pathsep.join((str(script.parent), os.environ["PATH"]))
    return os.environ | {"PATH": path, "PYTHONPATH": str(ROOT), "NO_COLOR": "1"}


def bash(program: dict[str, str], typed: str, **environment: str) -> list[str]:
    """The completions that bash offers after `typed`, with the script from `quorumvault
    completion`.
    """
    code = """
        eval "$(quorumvault completion bash)"
        read -ra COMP_WORDS <<< "$TYPED"
        [[ $TYPED == *" " ]] && COMP_WORDS+=("")
        COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
        how=$(complete -p quorumvault) || exit 9
        [[ $how =~ -F\\ ([a-zA-Z_]+) ]] || exit 8
        "${BASH_REMATCH[1]}" quorumvault
        printf '%s\\n' "${COMPREPLY[@]}"
    """
    done = subprocess.run(
        ["/bin/bash", "--norc", "-c", code],
        env=program | {"TYPED": typed} | environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, ""), done
    return done.stdout.split()


@pytest.mark.gate
def test_bash_completes_commands_options_values_and_nodes(program, tmp_path):
    assert bash(program, "quorumvault clu") == ["cluster"]
    assert {"status", "members", "create"} <= set(bash(program, "quorumvault cluster "))
    assert bash(program, "quorumvault cluster status --wat") == ["--watch"]
    assert bash(program, "quorumvault cluster status -o ") == ["table", "json"]
    known = tmp_path / "connection.json"
    known.write_text(json.dumps({"endpoints": [{"node": n} for n in (1, 2, 12)]}))
    asked = "quorumvault node drain 1"
    assert bash(program, asked, QUORUMVAULT_CONNECTION=str(known)) == ["1", "12"]
    known.write_text("nonsense")
    assert bash(program, asked, QUORUMVAULT_CONNECTION=str(known)) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("shell", "has"),
    [("bash", "complete -o default -F"), ("zsh", "compdef"), ("fish", "complete --command")],
)
def test_every_shells_script_asks_this_program(program, shell, has):
    done = subprocess.run(
        [*PROGRAM, "completion", shell],
        env=program, capture_output=True, text=True, timeout=60, check=True,
    )  # fmt: skip
    assert has in done.stdout
    assert "_QUORUMVAULT_COMPLETE" in done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("words", ["", "cluster status", "record recover", "node run", "probe"])
@pytest.mark.sample(1)
def test_help_is_quick_and_ends_with_an_example(program, words):
    took = []
    while len(took) < 3 and min(took, default=HELP_CPU_S) >= HELP_CPU_S:
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        done = subprocess.run(
            [*PROGRAM, *words.split(), "-h"],
            env=program | {"COLUMNS": "200"}, capture_output=True, text=True, timeout=60,
            check=True,
        )  # fmt: skip
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        took.append(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
    assert min(took) < HELP_CPU_S
    assert "Usage: quorumvault" in done.stdout
    assert all(example in done.stdout for example in EXAMPLES.get(words, ()))


HEAVY = {"aiohttp", "jwt", "cryptography", "lmdb", "msgspec", "pkcs11", "node", "cluster"}


def test_help_imports_neither_the_sdk_nor_a_node():
    code = (
        "import sys; from quorumvault_cli.program import command; [*command().commands.values()];"
        f"print(*sorted({HEAVY!r} & set(sys.modules)))"
    )
    done = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert done.stdout.split() == []


@pytest.mark.slow
def test_every_command_has_help(program):
    """All commands run in one process, because forty processes would take half a minute."""
    code = (
        "from quorumvault_cli.program import command\n"
        "from tools.manual import commands_page\n"
        "import sys\n"
        "for words, _ in commands_page.commands():\n"
        "    try:\n"
        "        command()([*words.split(), '-h'], prog_name='quorumvault')\n"
        "    except SystemExit as end:\n"
        "        assert not end.code, words\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        cwd=ROOT, env=program, capture_output=True, text=True, timeout=120, check=True,
    )  # fmt: skip
    assert done.stdout.count("Usage: quorumvault") == len(dict(commands_page.commands()))
    assert "<bool>" not in done.stdout
