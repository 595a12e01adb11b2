"""No node gets an HSM that its operator has not chosen, and no existing site is asked."""

import shlex
import shutil
import tomllib
from pathlib import Path

import pytest

from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_admin.site import debian, site_file
from quorumvault_admin.site.apply import Apply, Options
from quorumvault_admin.site.host import SOFTHSM, hsm_module
from quorumvault_cli import site, terminal
from quorumvault_cli.exits import Exit
from tests.support.deploy.site_folders import (
    command,
    compose_host,
    debian_host,
    file_of,
    files,
    replace_node,
    restore_vault,
)

VENDOR = "/opt/vendor/libpkcs11.so"
BUCKET = "s3://bucket/vault"
TASKS = {"install": lambda: None, "replace": lambda: replace_node(1), "restore": restore_vault}
on_both = pytest.mark.parametrize("machine", [compose_host, debian_host], indirect=True)


@pytest.fixture
def apply(machine, monkeypatch):
    """Run the command without a terminal, until the files are written."""
    monkeypatch.setattr(site, "_machine", lambda: machine.host)
    monkeypatch.setattr(debian, "COMMANDS", {"stop_node": []})  # This machine has no unit.
    machine.host.folder.mkdir(parents=True, exist_ok=True)

    def apply(*options, seat=1):
        file = max(Path("sites").glob(f"{site_file.file_stem('prod', seat)}-*"))
        words = ["site", "apply", file, "--no-start", "--package=spare/seat-1.package", *options]
        words.append(f"--fingerprint={site_file.read(file).fingerprint}")
        code, said = command(*words)
        if (steps := machine.host.folder / site.STEPS_FILE).exists():
            with monkeypatch.context() as script:
                script.setenv("SITE_STEP", shlex.split(steps.read_text())[-2])
                steps.unlink()
                assert command(*words)[0] == 0
        return code, said

    return apply


def module(machine):
    return tomllib.loads(machine.host.node_layout().settings.read_text())["hsm"]["module"]


@on_both
@pytest.mark.parametrize("task", TASKS)
def test_a_script_must_choose_the_hsm_of_a_new_machine(machine, apply, task):
    TASKS[task]()
    before = files()
    code, said = apply()
    assert (code, "add --hsm" in said, files()) == (Exit.USAGE, True, before)
    assert apply(f"--hsm={VENDOR}")[0] == 0
    assert module(machine) == VENDOR


@on_both
@pytest.mark.parametrize(("answer", "chosen"), [("SoftHSM ", SOFTHSM), (VENDOR, VENDOR)])
def test_a_person_is_asked_until_the_answer_names_an_hsm(
    machine, apply, monkeypatch, answer, chosen
):
    typed = ["", "y", answer]
    monkeypatch.setattr(terminal, "can_ask", lambda: True)
    monkeypatch.setattr(terminal, "ask", lambda _: typed.pop(0))
    code, said = apply()
    assert (code, module(machine), typed) == (0, chosen, [])
    assert ("only for tests" if chosen == SOFTHSM else "write its PIN to machine/") in said


@on_both
@pytest.mark.parametrize("task", TASKS)
def test_an_existing_site_is_not_asked_and_keeps_its_hsm(machine, apply, task):
    assert apply(f"--hsm={VENDOR}")[0] == 0
    TASKS[task]()
    before = files()
    with pytest.raises(ConflictError, match="leave out --hsm"):
        machine.apply(max(Path("sites").glob("*seat1*")), hsm=SOFTHSM, backups=BUCKET)
    assert files() == before
    assert apply()[0] == apply(f"--hsm={VENDOR}")[0] == 0
    assert module(machine) == VENDOR


@on_both
def test_a_dry_run_and_the_services_need_no_hsm(machine, apply):
    code, said = apply("--dry-run")
    assert (code, "ask which HSM" in said) == (0, True)
    assert apply(seat=site_file.SERVICES)[0] == 0


def test_settings_that_vanish_after_the_plan_are_not_replaced_by_softhsm(machine):
    machine.apply(file_of(1), start=False)
    replace_node(1)
    run = Apply(machine.host, Options(file=file_of(1, 2), start=False), print)
    _, *arguments = run.plan().steps[-1]
    shutil.rmtree(machine.host.node_layout().config)
    before = files()
    with pytest.raises(ConflictError, match="no HSM is chosen"):
        run.write(*arguments)
    assert files() == before


@pytest.mark.parametrize("choice", ["", "luna", "lib.so", "/opt/", "/a b.so", '/a".so', "/$a.so"])
def test_a_choice_that_is_no_plain_absolute_path_is_refused(choice):
    with pytest.raises(InvalidInputError, match="names no HSM"):
        hsm_module(choice)
