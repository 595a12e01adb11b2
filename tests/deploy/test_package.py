"""The files of the Debian package and the stamped wheel. install.md rehearses the whole."""

import re
import runpy
import shlex
import subprocess
import zipfile
from importlib.metadata import PathDistribution

import pytest

from cluster.fatal import EXIT_FATAL
from node.exits import EXIT_CONFIGURATION, EXIT_CONFLICT
from quorumvault_cli.program import command
from tests.support import ROOT

DEPLOY = ROOT / "deploy"
SERVICES = sorted(each.name for each in DEPLOY.glob("systemd/*.service"))


def setting(service, name):
    lines = (DEPLOY / "systemd" / service).read_text().splitlines()
    return next(line.partition("=")[2] for line in lines if line.startswith(f"{name}="))


def run(*words):
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    folder = tmp_path_factory.mktemp("package") / "root"
    run(DEPLOY / "debian/layout.sh", folder, "python3")
    return folder


@pytest.mark.slow
def test_dpkg_accepts_the_files_and_owns_no_data_that_a_purge_would_delete(root, tmp_path):
    run("sed", "-i", "s/@ARCHITECTURE@/all/; s/@[A-Z]*@/1/g", root / "DEBIAN/control")
    run("dpkg-deb", "-Znone", "--build", root, tmp_path / "test.deb")
    listing = run("dpkg-deb", "--contents", tmp_path / "test.deb").stdout
    assert "./usr/sbin/quorumvault-local" in listing
    assert "./var/" not in listing
    assert "./etc/quorumvault" not in listing


def test_the_copyright_file_has_our_licence_and_the_notices_of_the_engines(root):
    text = (root / "usr/share/doc/quorumvault/copyright").read_bytes()
    for name in ("LICENSE", "THIRD-PARTY-NOTICES.txt"):
        assert (DEPLOY.parent / name).read_bytes() in text


@pytest.mark.slow
def test_systemd_accepts_the_units_and_rates_their_exposure_at_most_2_of_10(root, tmp_path):
    run("cp", "-a", f"{root}/.", tmp_path)
    run("install", "-D", "/bin/sh", tmp_path / "bin/sh")
    analyze = ("systemd-analyze", f"--root={tmp_path}")
    units = (*SERVICES, "quorumvault-renew.timer")
    assert run(*analyze, "verify", "--recursive-errors=no", *units).stderr == ""
    for service in SERVICES:
        run(*analyze, "security", "--offline=yes", "--threshold=20", service)


@pytest.mark.parametrize("service", SERVICES)
def test_a_unit_uses_a_command_and_options_that_exist(service):
    found, words = command(), shlex.split(setting(service, "ExecStart"))[1:]
    while getattr(found, "commands", None):
        found = found.commands[words.pop(0)]
    known = {name for each in found.params for name in each.opts}
    assert {word for word in words if word.startswith("--")} <= known


def test_systemd_does_not_repeat_a_start_that_the_node_refused():
    codes = setting("quorumvault.service", "RestartPreventExitStatus")
    assert codes == f"{EXIT_CONFIGURATION} {EXIT_CONFLICT}"


@pytest.mark.parametrize("name", ["probe", "backup"])
def test_systemd_restarts_a_service_whose_address_or_file_comes_late(name):
    assert setting(f"quorumvault-{name}.service", "Restart") == "on-failure"
    assert "RestartPrevent" not in (ROOT / f"deploy/systemd/quorumvault-{name}.service").read_text()


def test_systemd_always_restarts_a_node_that_stopped_itself():
    assert setting("quorumvault.service", "Restart") == "on-failure"
    assert setting("quorumvault.service", "StartLimitIntervalSec") == "0"
    assert str(EXIT_FATAL) not in setting("quorumvault.service", "RestartPreventExitStatus").split()


def test_a_stamped_wheel_has_the_version_and_lists_the_commit_file(tmp_path):
    wheel = tmp_path / "quorumvault-1.0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as source:
        source.writestr("quorumvault-1.0.dist-info/METADATA", "Name: quorumvault\nVersion: 1.0\n")
        source.writestr("quorumvault-1.0.dist-info/RECORD", "")
    runpy.run_path(str(DEPLOY / "debian/stamp_wheel.py"))["stamp"](wheel, tmp_path, "1.0+7", "abc")
    with zipfile.ZipFile(tmp_path / "quorumvault-1.0+7-py3-none-any.whl") as stamped:
        stamped.extractall(tmp_path)
        assert {each.date_time[0] for each in stamped.infolist()} == {1980}
    found = PathDistribution(tmp_path / "quorumvault-1.0+7.dist-info")
    assert found.version == "1.0+7"
    assert [each.read_text() for each in found.files if each.name == "COMMIT"] == ["abc\n"]


@pytest.mark.parametrize(
    ("options", "disables"),
    [
        ("--yes", True),
        ("--token-label old", False),
        ("--token-label=old", False),
        ("--token-serial 7", False),
    ],
)
def test_destroying_another_token_leaves_the_node_enabled(options, disables):
    """After a restore, the same machine may have the old token and the new node."""
    script = (DEPLOY / "debian/root/usr/sbin/quorumvault-local").read_text()
    (destroy,) = re.findall(r"(?ms)^destroy\(\) \{.*?^\}", script)
    stubs = 'systemctl() { echo "$1"; [ "$1" != is-active ]; }; load_secret() { :; }; run() { :; }'
    calls = run("bash", "-euc", f"{stubs}\n{destroy}\ndestroy {options}").stdout.split()
    assert ("disable" in calls) == disables


@pytest.mark.parametrize(("answer", "pins"), [("return 8", 0), ("echo no", 0), ("echo yes", 2)])
def test_pins_are_generated_only_for_a_token_that_will_get_them(answer, pins, tmp_path):
    script = (DEPLOY / "debian/root/usr/sbin/quorumvault-local").read_text()
    (provision,) = re.findall(r"(?ms)^provision\(\) \{.*?^\}", script)
    stubs = f"""etc={tmp_path}; touch $etc/node.toml; systemctl() {{ :; }}; load_secret() {{ :; }}
        run() {{ {answer}; }}; generate_secret() {{ touch $etc/$1; }}"""
    subprocess.run(
        ["/bin/bash", "-euc", f"{stubs}\n{provision}\nprovision --init-token"], check=False
    )
    assert len(list(tmp_path.glob("*pin"))) == pins


def test_every_link_of_the_installed_manual_works(root):
    manual = root / "usr/share/doc/quorumvault"
    assert (manual / "docs/runbooks/NodeDown.md").is_file()
    for page in manual.rglob("*.md"):
        for link in re.findall(r"\]\(([\w./-]+)[#)]", page.read_text()):
            assert (page.parent / link).exists(), (page, link)
    for unit in (root / "lib/systemd/system").glob("*.service"):
        (named,) = re.findall(r"Documentation=file:/(.*)", unit.read_text())
        assert (root / named).is_file()
