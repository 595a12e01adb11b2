"""`quorumvault chaos run` refuses invalid options before anything starts, and leaves no files."""

import tempfile
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaos import faults as f
from quorumvault_cli.chaos import run
from quorumvault_cli.chaos.files import write_file
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app

TWO_DEAD = ("--scenario", "two-dead")


@pytest.mark.parametrize(
    ("args", "code"),
    [
        ((), Exit.USAGE),
        ((*TWO_DEAD, "--random"), Exit.USAGE),
        ((*TWO_DEAD, "--schedule", "faults.txt"), Exit.USAGE),
        ((*TWO_DEAD, "--save-schedule", "no-such-folder/faults.txt"), Exit.USAGE),
        (("--scenario", "meteor"), Exit.NOT_FOUND),
        ((*TWO_DEAD, "--limit", "5"), Exit.USAGE),
        ((*TWO_DEAD, "--duration", "20"), Exit.USAGE),
        ((*TWO_DEAD, "--report", "no-such-folder/page.txt"), Exit.USAGE),
        ((*TWO_DEAD, "--report", "page.json"), Exit.USAGE),
        ((*TWO_DEAD, "--html", "no-such-folder/page.html"), Exit.USAGE),
        ((*TWO_DEAD, "--history", "tests"), Exit.USAGE),
        ((*TWO_DEAD, "--root", "tests"), Exit.CONFLICT),
    ],
)
def test_an_invalid_run_is_refused_and_leaves_no_folder(args, code, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    result = CliRunner().invoke(app, ["chaos", "run", *args])
    assert isinstance(result.exception, Failure), result.output
    assert result.exception.exit_code == code
    assert not list(tmp_path.iterdir())


def test_a_report_that_cannot_be_written_is_noted_and_does_not_stop_the_run(tmp_path):
    lost: list[str] = []
    for path in (Path("/dev/full"), tmp_path / "page.txt"):
        write_file(path, lambda path: path.write_text("x" * 100_000), lost)
    assert lost == ["/dev/full could not be written (No space left on device)"]
    assert (tmp_path / "page.txt").stat().st_size == 100_000


@pytest.fixture
def without_root(monkeypatch):
    monkeypatch.setattr("chaos.process.disk.os.geteuid", lambda: 1000)


@pytest.mark.usefixtures("without_root")
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("1 kill 1\r\n2 kill 7\r\n", "faults.txt, line 2: there is no node '7'"),
        ("1 power-cut 1\r\n", "cannot inject power-cut: discarding unsynced data needs root"),
    ],
)
def test_a_schedule_is_refused_before_anything_starts(tmp_path, encoding, text, words):
    (tmp_path / "faults.txt").write_bytes(text.encode(encoding))
    options = ["--schedule", str(tmp_path / "faults.txt"), "--root", str(tmp_path / "vault")]
    assert words in str(CliRunner().invoke(app, ["chaos", "run", *options]).exception)
    assert list(tmp_path.glob("vault/*")) == []


@pytest.mark.usefixtures("without_root")
def test_a_scenario_says_that_its_power_cuts_were_only_kills(monkeypatch):
    plans = []

    def stop_at_the_plan(_driver, plan, *_):
        plans.append(plan)
        raise KeyboardInterrupt

    monkeypatch.setattr(run, "_run", stop_at_the_plan)
    for name in ("power-cut-all", "two-dead"):
        CliRunner().invoke(app, ["chaos", "run", "--scenario", name])
    softened, unchanged = plans
    assert {type(each.fault) for each in softened.schedule} == {f.Kill, f.Start, f.Heal}
    assert "only a kill" in softened.notes[0]
    assert unchanged.notes == ()
