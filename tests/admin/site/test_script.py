"""The script for Docker, with a `docker` that prints recorded versions, or else its arguments."""

import os
import re
import shlex
import socket
import subprocess
import sysconfig
import tomllib
from pathlib import Path

import pytest

from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.site.env_file import EnvFile
from tests.support import ROOT
from tests.support.deploy.operator import BASH

MULTIARCH = sysconfig.get_config_var("MULTIARCH")
RECORDED = tomllib.loads((ROOT / "tests/support/deploy/recorded_engines.toml").read_text())
DOCKER, COMPOSE = "Docker 20.10.24", "Docker Compose 2.26.1"
PODMAN, PODMAN_SOCKET = "Podman 5.4.2", "Podman 5.4.2 behind Docker's client"
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can apply a file")


def write_docker(program=DOCKER, compose=COMPOSE, client="28.2.2", engine="", then=""):
    """`engine` is the line of `docker info` that matters, and `then` ends the script."""

    def say(name, key):
        return f"printf %s {shlex.quote(RECORDED[name].get(key, ''))}"

    Path("docker").write_text(f"""#!/bin/sh
        {say(program, "notice")} >&2
        [ "$1" != compose ] || {say(program, "compose_notice")} >&2
        case "$*" in
        --version) echo "Docker version {client}, build e6534b4"; exit ;;
        version) {say(program, "version")}; exit ;;
        "compose version") {say(compose, "version")}; exit ;;
        info) echo "{engine}"; exit ;;
        esac
        printf "%s\\n" "$@"
        {then}""")
    Path("docker").chmod(0o755)


def run(*words, connection="", typed="", **docker):
    write_docker(**docker)
    return run_script(*words, connection=connection, typed=typed)


def run_script(*words, connection="", typed=""):
    return subprocess.run(
        [*BASH, ROOT / "deploy/site/quorumvault", *words],
        env={
            "PATH": f"{Path.cwd()}:{os.defpath}",
            "HOME": str(Path("home").absolute()),
            "QUORUMVAULT_CONNECTION": connection,
            "QUORUMVAULT_SITE": "machine",
        },
        input=typed,
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.slow
@pytest.mark.parametrize("as_variable", [False, True])
@pytest.mark.parametrize(
    ("given", "seen"),
    [
        ("vault", "."),
        ("vault/", "."),
        ("vault/probe.json", "."),
        ("vault/operator/connection.json", "vault"),
        ("spare/app.json", "spare/app.json"),
        ("offline/ca.key", "offline/ca.key"),
        ("spare/new/app.json", "spare"),
    ],
)
def test_an_absolute_path_comes_with_the_files_that_belong_to_it(given, seen, as_variable):
    Path("spare/app.json").touch()
    path = f"{Path.cwd()}/{given}"
    done = run("status", connection=path) if as_variable else run("status", f"--option={path}")
    assert re.findall(r'"target=(.*)"', done.stdout) == [
        f"/work{Path.cwd()}",
        str(Path(seen).absolute()),
    ]


@pytest.mark.parametrize("has_home", [True, False])
@pytest.mark.parametrize(
    "words", ["cluster backups sftp://nas/x", "cluster restore --from=ssh://nas"]
)
def test_a_host_key_is_saved_in_the_operators_home_or_nowhere(words, has_home):
    if not has_home:
        Path("home").touch()
    state, printed = Path("home/.local/state").absolute(), run(*words.split()).stdout
    assert f"\nXDG_STATE_HOME={state}\n" in printed
    assert re.findall(r'"target=(.*)"', printed)[1:] == [f"{state}/quorumvault"] * has_home


@pytest.mark.parametrize("given", ["../offline/ca.key", "link/ca.key"])
def test_a_relative_path_may_lead_out_of_the_current_folder(given, monkeypatch):
    key = Path("offline/ca.key").absolute()
    monkeypatch.chdir("spare")
    Path("link").symlink_to("../offline")
    assert re.findall(r'"target=(.*)"', run("status", given).stdout)[1:] == [
        f"{key}",
        f"/work{key}",
    ]


@pytest.mark.parametrize(
    "path", ["/usr/new.json", "/usr/share/new/a", f"/usr/lib/{MULTIARCH}/new/a.so", "/etc/new/a"]
)
def test_a_path_that_the_container_cannot_have_is_named_and_hides_none_of_its_files(path):
    done = run("status", path, "--storage-option", "key=@/run/secrets/key")
    assert re.findall(r"container, which cannot reach (\S+)\.", done.stderr) == [path]
    assert done.stdout.count("--mount") == 1


@pytest.mark.parametrize("option", ["--hsm /usr/lib/absent.so", "--hsm=/usr/lib/absent.so"])
def test_the_hsms_library_is_not_looked_for_on_the_host(option):
    done = run("site", "apply", "--help", *option.split(), "/usr/lib/other.so")
    assert re.findall(r"container, which cannot reach (\S+)\.", done.stderr) == [
        "/usr/lib/other.so"
    ]


@pytest.mark.parametrize(
    ("words", "program", "info", "name"),
    [
        ("cluster status", DOCKER, "  rootless", "rootless Docker 20.10.24"),
        ("cluster status", PODMAN, "    rootless: true", "rootless Podman 5.4.2"),
        (
            "probe",
            PODMAN_SOCKET,
            " Docker Root Dir: /home/a/.local/share/containers/storage",
            "rootless Podman 5.4.2",
        ),
        pytest.param(
            "site apply", DOCKER, "  userns", "20.10.24+dfsg1 runs with userns-remap", marks=as_root
        ),
    ],
)
def test_an_engine_that_cannot_work_is_named_with_its_version(words, program, info, name):
    done = run(*words.split(), program=program, engine=info)
    assert (done.returncode, done.stdout, Path("machine").exists()) == (2, "", False)
    assert name in done.stderr


@pytest.mark.parametrize(("version", "code"), [("1.13.1", 2), ("19.03.15", 2), ("20.10.24", 0)])
def test_a_docker_before_20_10_is_named_with_its_version(version, code):
    done = run("cluster", "status", client=version)
    assert done.returncode == code
    assert (f"Docker version {version} is too old" in done.stderr) == bool(code)


@as_root
@pytest.mark.parametrize("program", [DOCKER, PODMAN, PODMAN_SOCKET])
@pytest.mark.parametrize(
    ("compose", "refusal"),
    [
        (COMPOSE, ""),
        ("docker-compose 1.29.2", ""),
        ("docker-compose 1.25.0", "docker-compose version 1.25.0 does not work"),
        ("podman-compose 1.3.0", "podman-compose version 1.3.0 does not work"),
    ],
)
def test_compose_and_podman_are_recognised_by_their_versions(program, compose, refusal):
    done = run("site", "apply", program=program, compose=compose)
    assert (done.returncode, Path("machine").exists()) == ((2, False) if refusal else (0, True))
    if refusal:
        assert refusal in done.stderr
    else:
        assert ("SITE_PODMAN=yes" in done.stdout) == (program != DOCKER)


@as_root
@pytest.mark.parametrize(("program", "verb"), [(DOCKER, "stop"), (PODMAN, "rm")])
def test_a_node_that_a_step_has_stopped_does_not_return_after_a_boot(program, verb):
    docker = """case "$*" in *SITE_FOLDER*) echo stop_node > machine/.steps ;; esac
    [ "$1" != compose ] || echo "$2" >calls"""
    run("site", "apply", program=program, then=docker)
    assert Path("machine/calls").read_text() == f"{verb}\n"


@as_root
@pytest.mark.parametrize(
    "line",
    [
        "SEAT_FOLDER={}",
        '\ufeffexport SEAT_FOLDER = "{}" # the second disk\r',
        "SEAT_FOLDER=/old\nSEAT_FOLDER='{}'",
        "\texport\tSEAT_FOLDER\t=\t{}\t# tabs",
        "# SEAT_FOLDER={}",
        "SEAT_FOLDER: {}",
        "SEAT_FOLDER=/old\nSEAT_FOLDER: {}",
        "SEAT_FOLDER={}/${{USER}}",
    ],
)
def test_the_script_mounts_the_folder_that_the_image_reads_and_leaves_refusals_to_it(line):
    path = Path("machine/.env")
    path.parent.mkdir()
    path.write_bytes(line.format(Path("spare").absolute()).encode() + b"\n# Z\xfcrich\n")
    try:
        wanted = EnvFile(path).get("SEAT_FOLDER").split()
    except InvalidInputError:
        wanted = []
    done = run("site", "erase")
    assert (done.returncode, re.findall(r'"target=(.*)"', done.stdout)[2:]) == (0, wanted)


@as_root
@pytest.mark.parametrize("label", ["1", ""])
def test_only_an_image_of_the_vault_is_asked_for_its_script(label):
    Path("docker").write_text(f"""#!/bin/sh
        case "$*" in
        *quorumvault.site*) echo {label} ;;
        *"site script"*) echo 'echo its script ran' ;;
        esac""")
    Path("docker").chmod(0o755)
    done = run_script("site", "apply", "--image", "other:1")
    assert (done.returncode, done.stdout) == ((0, "its script ran\n") if label else (2, ""))
    assert ("other:1 is not an image" in done.stderr) == (not label)


def test_only_the_command_itself_reads_what_is_piped_to_it():
    """With its option log_input, sudo reads all input, whether or not its command does."""
    engine = "$(cat)"
    assert (
        run("record", "register", engine=engine, then="cat", typed="a PIN").stdout[-5:] == "a PIN"
    )


def test_with_userns_remap_the_coordinators_commands_keep_the_users_id():
    assert "--userns\nhost\n" in run("cluster", "status", engine="  userns").stdout
    assert "--userns" not in run("cluster", "status", engine="    rootless: false").stdout


@as_root
@pytest.mark.parametrize(
    ("code", "step", "goes_on"),
    [(0, "", True), (9, "", True), (2, "", False), (3, "", False), (3, "force", True)],
)
def test_only_a_fault_of_the_vault_lets_the_services_restart_without_a_backup(code, step, goes_on):
    docker = f"""case "$*" in
        *SITE_STEP=finish*) echo "no backup: $SITE_NO_BACKUP" ;;
        *SITE_FOLDER*) echo 'try_backup {step}; step finish' > machine/.steps ;;
        *BACKUP_ONCE*) exit {code} ;;
    esac"""
    done = run("site", "apply", then=docker)
    assert (f"no backup: {code or ''}\n" in done.stdout, done.returncode == 0) == (goes_on, goes_on)


@as_root
def test_a_failed_check_also_names_the_settings_of_compose():
    docker = """case "$*" in
        *SITE_FOLDER*) echo 'check_service alertmanager a.yml true' > machine/.steps ;;
        *quorumvault-beside*) exit 1 ;;
    esac"""
    assert re.search(r"correct a\.yml.*machine/\.env", run("site", "apply", then=docker).stderr)


@pytest.mark.parametrize("name", ["docker.sock", "run/docker.sock"])
def test_no_container_gets_a_folder_with_dockers_socket(name):
    Path("run").mkdir()
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(name)
    done = run("cluster", "status")
    assert (done.returncode, done.stdout) == (2, "")
    assert "Docker's socket" in done.stderr


@as_root
@pytest.mark.parametrize("steps", ["start_node", "stop_services; start_services"])
def test_compose_never_has_to_replace_a_container(steps):
    """Compose 2 cannot finish a replacement that was interrupted."""
    docker = f"""case "$*" in *SITE_FOLDER*) echo '{steps}' > machine/.steps ;; esac
    [ "$1" != compose ] || echo "$2" >&2"""
    assert run("site", "apply", then=docker).stderr.split() == ["rm", "up"]


@as_root
def test_ctrl_c_ends_the_script_even_if_the_running_step_succeeds():
    docker = """case "$*" in
        *SITE_STEP=write*) kill -INT $PPID ;;
        *SITE_FOLDER*) echo 'step write; start_node' > machine/.steps ;;
    esac"""
    done = run("site", "apply", then=docker)
    assert done.returncode == 130
    assert "Repeat this command" in done.stderr
    assert "up" not in done.stdout.split()
