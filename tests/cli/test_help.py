"""The help guides a newcomer, and every command takes both names of its output for people."""

from __future__ import annotations

import re
import shlex

import pytest
import typer
from typer.testing import CliRunner

from quorumvault_cli import local
from quorumvault_cli.examples import EXAMPLES
from quorumvault_cli.hints import MEANT, command_hint
from quorumvault_cli.program import COMMANDS, GROUPS, PANELS, app
from tools.manual import commands_page

WITH_FORMAT = {
    words: (command, option)
    for words, command in commands_page.commands()
    for option in command.params
    if "-o" in option.opts
}
PYTHON_NOTATION = re.compile(r"(?m)^│[ *]+[-A-Z].*<[\w\[\] ]+>")  # as a parameter's value


def run(*words: str) -> tuple[int, str]:
    done = CliRunner().invoke(app, words, env={"COLUMNS": "200", "NO_COLOR": "1"})
    return done.exit_code, " ".join(done.output.replace("│", "").split())


def test_the_help_begins_with_the_demo_and_groups_every_command():
    code, shown = run("--help")
    assert code == 0
    places = [shown.index(each) for each in ("quorumvault demo", *PANELS)]
    assert places == sorted(places)
    assert "<bool>" not in shown
    grouped = [name for names in PANELS.values() for name in names]
    assert sorted(grouped) == sorted([*COMMANDS, *GROUPS])


@pytest.mark.slow
@pytest.mark.parametrize("words", [(), ("cluster",), ("cluster", "status")])
def test_help_is_a_command_too(words):
    assert run("help", *words) == run(*words, "--help")


def test_help_never_runs_the_command():
    assert run("help", "config", "validate", "--config") == run("config", "validate", "--help")


def test_a_command_without_its_group_gets_a_hint():
    code, shown = run("status")
    assert code == 2
    assert "Did you mean 'cluster status' or 'record status' or 'backup status'?" in shown


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("version", "Did you mean '--version'?"),
        ("backup init", "Did you mean 'backup enable'?"),
        ("backup snapshots", "Did you mean 'backup list'?"),
        ("backup delete", "Did you mean 'backup forget'?"),
        ("record restore", "Did you mean 'record recover'?"),
        ("node replace", "Did you mean 'member replace'?"),
        ("cluster drain 3", "Did you mean 'node drain'?"),
        ("record unlock", "Nobody can unlock an account"),
        ("cluster status --json", "use '--output json'"),
        ("cluster status --format=json", "use '--output json'"),
        ("--json cluster status", "put '--output json' after the whole command"),
        ("demo --json", "only one output format"),
        ("audit export --json", "only one output format"),
    ],
)
def test_a_word_from_another_program_gets_a_hint(typed, hint):
    code, shown = run(*typed.split())
    assert code == 2
    assert hint in shown


@pytest.mark.parametrize("group", GROUPS)
def test_a_group_does_not_suggest_the_command_of_another_group_for_its_name_alone(group):
    names = {words.split()[-1] for words in EXAMPLES}
    unknown = [name for name in names if f"{group} {name}" not in EXAMPLES | MEANT]
    assert [name for name in unknown if command_hint(group, name)] == []


def test_every_hint_leads_from_no_command_to_a_real_one():
    assert MEANT.keys().isdisjoint(EXAMPLES)
    assert set(MEANT.values()) - set(EXAMPLES) == {"--version"}


@pytest.mark.slow
@pytest.mark.parametrize("words", EXAMPLES)
def test_at_80_columns_the_help_is_whole_and_plain_and_its_examples_can_be_pasted(words):
    command = dict(commands_page.commands())[words]
    shown = CliRunner().invoke(app, [*words.split(), "--help"], env={"COLUMNS": "80"}).output
    described, examples = re.split(r"Examples?:", shown)
    assert max(map(len, shown.splitlines())) <= 80
    assert PYTHON_NOTATION.findall(described) == []
    written = f"{command.help} {[each.help for each in command.params]}"
    assert described.count("…") == written.count("…"), "a word is cut off"
    pasted = examples.replace("\\\n", "").strip().splitlines()
    assert list(map(shlex.split, pasted)) == list(map(shlex.split, EXAMPLES[words]))


@pytest.mark.parametrize("name", ["", *typer.main.get_command(local.app).commands])
def test_the_help_of_the_local_commands_is_plain_too(name, monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", [local.PROGRAM, *name.split(), "--help"])
    with pytest.raises(SystemExit, match="0"):
        local._dispatch()
    assert PYTHON_NOTATION.findall(capsys.readouterr().out) == []


def test_a_misspelt_command_gets_a_hint():
    assert "Did you mean 'cluster'?" in run("clustr")[1]


@pytest.mark.parametrize("words", WITH_FORMAT)
def test_table_and_text_both_select_the_output_for_people(words):
    command, option = WITH_FORMAT[words]
    context = typer.Context(command)
    table, text, json = (option.process_value(context, each) for each in ("table", "text", "json"))
    assert table == text == option.default != json == "json"
    with pytest.raises(typer.BadParameter):
        option.process_value(context, "yaml")
