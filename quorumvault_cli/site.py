"""``quorumvault site``: write the machines' site files, and apply one on its machine."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault._constants import VERSION
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import DryRun, StorageOption, Yes
from quorumvault_cli.output import print_message, print_warning
from quorumvault_engines.durable_file import replace_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from quorumvault_admin.site.apply import Apply, Plan
    from quorumvault_admin.site.hand_out import Written
    from quorumvault_admin.site.host import Host, RunningHost
    from quorumvault_admin.site.requests import Received

    _OwnSteps = Mapping[str, Callable[..., None]]

app = typer.Typer(no_args_is_help=True)

STEPS_FILE: Final = ".steps"
"""The file in the site's folder that lists, as shell commands, the steps for the script
deploy/site/quorumvault to carry out."""
_NAME_OF_A_REQUEST: Final = r"(seat[1-9]|services)\.request$"

Folder = Annotated[
    Path | None,
    typer.Option(description="Act on this folder of 'site unpack', not on this machine."),
]
Fingerprint = Annotated[
    str | None, typer.Option(description="The coordinator's fingerprint, instead of a question.")
]
Package = Annotated[
    Path | None,
    typer.Option(description="The seat package, if neither the file nor the machine has it."),
]


def _machine() -> RunningHost:
    """Return the object through which `site` commands manage this machine.

    Its class depends on whether the machine uses Compose or the Debian package.

    On a machine with Compose, the script deploy/site/quorumvault passes the details in the
    environment variables SITE_*.
    """
    from quorumvault_admin.site import compose, debian
    from quorumvault_admin.site.compose_view import ComposeView

    os.umask(0o022)  # The programs' users must be able to read their settings.
    if folder := os.environ.get("SITE_FOLDER"):
        images = (os.environ[f"SITE_{name}"] for name in ("IMAGE", "IMAGE_ID", "MONITORING"))
        view = ComposeView(*(os.environ.get(f"SITE_{name}", "") for name in ("CONFIG", "RUNNING")))
        is_podman = bool(os.environ.get("SITE_PODMAN"))
        return compose.ComposeHost(Path(folder), compose.Images(*images), view, is_podman=is_podman)
    if not Path("/", debian.RELEASE).is_symlink():
        raise Failure(
            "this needs the script for Docker (docs/operate/site.md) or the Debian package. "
            "Elsewhere, use 'quorumvault site unpack' and --folder",
            Exit.USAGE,
        )
    if os.geteuid() != 0:
        raise Failure("this needs root: run it with sudo", Exit.USAGE)
    return debian.DebianHost(Path("/"))


def _host(folder: Path | None) -> Host:
    from quorumvault_admin.site.hand_out import uses_site_files
    from quorumvault_admin.site.host import Host

    # Its operator's key would make it pass for the folder of the services.
    if folder and (uses_site_files(folder) or (folder / "nodes").is_dir()):
        raise Failure(
            f"{folder} is a cluster directory or a part of one, so nothing was changed: give "
            "--folder a folder of its own",
            Exit.USAGE,
        )
    return Host(folder) if folder else _machine()


def show_written(written: Sequence[Written]) -> None:
    """Tell the coordinator which file goes where."""
    from quorumvault_admin.site.tenant_tables import SOURCE, implied, without_limits

    if not written:
        return
    first = written[0].file
    if names := without_limits(first.tables or implied(first.tenants)):
        print_message(f"Warning: these files {_without_limits(names)}.")
    if not first.tables:
        print_message(
            f"Warning: the cluster directory has no {SOURCE}, so a new machine cannot start a "
            "replaced or restored node until it gets the [[tenants]] (docs/operate/configure.md)."
        )
    print_message("Send each machine its file, for 'quorumvault site apply FILE':")
    for path, file in written:
        place = f"node {file.entry.id} in {file.entry.dc}" if file.entry else "backups and probe"
        secret = "; SECRET, so keep no copy" if file.key else ""
        print_message(f"  {path}  ({place}{secret})")
    print_message(f"Tell them this fingerprint through another channel: {first.fingerprint}")


def hand_out_changes(directory: Path) -> bool:
    """Write new site files after a command has changed the cluster directory.

    Return False if the vault does not use site files.
    """
    from quorumvault_admin.site import hand_out

    if not hand_out.uses_site_files(directory):
        return False
    try:
        show_written(hand_out.write(directory))
    except BaseException:
        again = shlex.join(["quorumvault", "site", "files", str(directory)])
        print_message(f"The change is made, but its site files are not written. Run: {again}")
        raise
    return True


@app.command("files")
def files(
    directory: Annotated[Path, typer.Argument(description="The cluster directory.")],
    allow_no_sign_in_limits: Annotated[
        bool,
        typer.Option(
            "--allow-no-sign-in-limits",
            description="Accept a new tenant that lacks a sign-in limit.",
        ),
    ] = False,
) -> None:
    """Write a site file for each machine, into the folder 'sites' beside the cluster directory.

    Private keys of nodes move from the directory into these files. From then on, each command that
    changes the directory writes new files by itself.
    """
    from quorumvault_admin.certs import key_pair
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.site import hand_out

    key_pair.check_clock(ClockCheck(print_warning, trusted=True), *key_pair.issued_in(directory))
    if not allow_no_sign_in_limits and (names := hand_out.new_tenants_without_limits(directory)):
        raise Failure(
            f"no file was written, because the tables {_without_limits(names)}. Otherwise add "
            "--allow-no-sign-in-limits",
            Exit.USAGE,
        )
    show_written(hand_out.write(directory, every=True))


def _without_limits(names: Sequence[str]) -> str:
    return (
        f"do not give {', '.join(map(repr, names))} both sign-in limits, so one stolen token can "
        "destroy its user's key. If a tenant's tokens have auth_time, add max_auth_age_s = 600 and "
        "guesses_per_sign_in = 3 to its table (docs/apps/tokens.md)"
    )


def _show(plan: Plan, given: str | None) -> None:
    """Print the plan of `site apply`, and check the site file's fingerprint.

    If the operator has `given` a fingerprint, the command ends unless the two match.
    """
    from quorumvault_admin.site.site_file import same_fingerprint

    print_message(f"For {plan.identity}, this will:")
    for line in plan.lines or ["change nothing"]:
        print_message(f"  - {line}")
    if plan.fingerprint:
        print_message(f"The file's fingerprint is {plan.fingerprint}")
    if given is not None and not plan.fingerprint:
        raise Failure(
            "this machine has recorded no fingerprint to compare, so nothing was changed: give its "
            "newest site file too, or leave out --fingerprint",
            Exit.USAGE,
        )
    if given is not None and not same_fingerprint(given, plan.fingerprint):
        raise _not_given(plan.fingerprint, "the coordinator")


def _ask(question: str, instead: str) -> None:
    from quorumvault_cli.terminal import can_ask, confirm_or_cancel

    if not can_ask():
        raise Failure(f"there is no terminal to ask, so nothing was changed: {instead}", Exit.USAGE)
    confirm_or_cancel(question)


def _not_given(actual: str, source: str) -> Failure:
    return Failure(
        f"the fingerprint {actual} is not one that you gave, so nothing was changed: ask {source} "
        "whether the file is genuine",
        Exit.DENIED,
    )


def _confirm(plan: Plan, given: str | None) -> None:
    if plan.needs_confirmation and given is None:
        _ask(
            "Did the coordinator tell you the same, through another channel?",
            "get --fingerprint from the coordinator",
        )


def _ask_for_hsm() -> str:
    """Ask which HSM to use. There is no default, so that nobody chooses SoftHSM by accident."""
    from quorumvault_admin.errors import InvalidInputError
    from quorumvault_admin.site.host import HSM_STEP, hsm_module
    from quorumvault_cli.terminal import ask, can_ask

    if not can_ask():
        raise Failure(
            "a new machine needs an HSM, and there is no terminal to ask, so nothing was changed: "
            f"{HSM_STEP}",
            Exit.USAGE,
        )
    while True:
        try:
            return hsm_module(ask("Your HSM's PKCS#11 library, or 'softhsm' for a test").strip())
        except InvalidInputError as error:
            print_message(str(error))


def _seat(label: str) -> int:
    from quorumvault_admin.site.site_file import SERVICES

    if not re.fullmatch(r"seat[1-9]|services", label):
        raise Failure(
            f"--fingerprint {label}=... names no machine: begin with seat1= to seat5=, or with "
            "services=",
            Exit.USAGE,
        )
    return SERVICES if label == "services" else int(label[-1])


def confirm_requests(received: Sequence[Received], given: Sequence[str]) -> None:
    """End the command unless each request is from the machine that it names.

    The user can state a request's sender by writing `MACHINE=` before its fingerprint. It is also
    enough if the machine has vouched for the request with its present key. The sender chooses the
    file's name, so the name is enough only if that key is unknown. Otherwise the user is asked.
    """
    from quorumvault_admin.site.site_file import machine_name, same_fingerprint

    parts = (each.rpartition("=") for each in given)
    told = [(_seat(label) if sign else None, typed) for label, sign, typed in parts]
    for each in received:
        print_message(f"{each.request.fingerprint}  {each.request.identity}")
    must_ask = not given
    for path, request, is_vouched_for, needs_voucher in received:
        seats = {seat for seat, typed in told if same_fingerprint(typed, request.fingerprint)}
        if given and not seats:
            raise _not_given(request.fingerprint, "each machine's operator")
        labelled = {seat for seat in seats if seat is not None}
        named = set(map(_seat, re.findall(_NAME_OF_A_REQUEST, path.name)))
        for sender in (labelled or named) - {request.identity.seat}:
            raise Failure(
                f"you gave {path} as the request of {machine_name(sender)}, but it asks for the "
                f"certificate of {request.identity}, so nothing was signed: ask its sender why",
                Exit.DENIED,
            )
        must_ask |= not (labelled or is_vouched_for or (named and not needs_voucher))
    if must_ask:
        _ask(
            "Did each fingerprint come from the operator of the machine beside it, through another "
            "channel?",
            "give --fingerprint MACHINE=FINGERPRINT for each request, where MACHINE is seat1 to "
            "seat5, or services",
        )


@app.command("apply")
def apply(
    file: Annotated[
        Path | None,
        typer.Argument(description="The site file. Leave it out if only settings changed."),
    ] = None,
    image: Annotated[
        str | None, typer.Option(description="With Docker: upgrade or go back to this image.")
    ] = None,
    fingerprint: Fingerprint = None,
    package: Package = None,
    hsm: Annotated[
        str | None,
        typer.Option(
            metavar="LIBRARY",
            description="For a node on a new machine, instead of a question: the path of the HSM's "
            "PKCS#11 library, or 'softhsm' for a test.",
        ),
    ] = None,
    url: Annotated[
        str | None,
        typer.Option(
            "--from", metavar="URL", description="The storage of the backups, for a restore."
        ),
    ] = None,
    storage_option: StorageOption = None,
    start: Annotated[
        bool, typer.Option(description="With --no-start, only write the files.")
    ] = True,
    dry_run: DryRun = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force",
            description="Go on although another node is down, or the backups' storage fails.",
        ),
    ] = False,
    yes: Annotated[
        bool,
        typer.Option("--yes", description="The custodians have agreed to the restore; do not ask."),
    ] = False,
    wait: Annotated[int, typer.Option(ge=1, description="Seconds to wait for the programs.")] = 300,
) -> None:
    """Install or update this machine: its node, or the backup service and the probe.

    It says what will change, and never erases a seat. If it is interrupted, run it again. The exit
    code is 8 for a file that is outdated or another machine's, and for tenants that were edited
    here. It is 6 for a wrong fingerprint, 5 if the vault cannot spare the node now, and 4 if the
    node does not become ready or the services have no backup.
    """
    from quorumvault_admin.directory import exclusive
    from quorumvault_admin.site import debian
    from quorumvault_admin.site.apply import Apply, Options
    from quorumvault_admin.site.host import hsm_module
    from quorumvault_cli.vault_backup.storage import check_arguments

    # The restore checks these too, but only after the steps are on disk and the node has stopped.
    check_arguments(url, storage_option, "--from")
    host = _machine()
    is_debian = isinstance(host, debian.DebianHost)
    if image and is_debian:
        raise Failure("--image is for Docker: install the other package instead", Exit.USAGE)
    if package and not file:
        raise Failure("--package needs the machine's newest site file too", Exit.USAGE)
    if image and not start:
        raise Failure("--image needs a restart: leave out --no-start", Exit.USAGE)
    options = Options(
        file=file,
        package=package,
        hsm="" if hsm is None else hsm_module(hsm),
        backups=url,
        storage_options=storage_option or (),
        start=start,
        force=force,
        consent=yes,
        wait_s=wait,
    )
    run = Apply(host, options, print_message)
    own_steps: _OwnSteps = {
        each.__name__: each for each in (run.write, run.switch, run.check_ports, run.finish)
    }
    if step := os.environ.get("SITE_STEP"):
        name, *arguments = step.split()
        run.has_backup = not os.environ.get("SITE_NO_BACKUP")
        own_steps[name](*arguments)
        return
    plan = run.plan()
    _show(plan, fingerprint)
    if dry_run:
        print_message("Nothing was changed.")
        return
    _confirm(plan, fingerprint)
    if plan.needs_hsm:
        print_message(f"This will {run.choose_hsm(plan, _ask_for_hsm())}.")
    if not is_debian:
        lines = (
            f'step "{" ".join(x)}" "$@"' if x[0] in own_steps else shlex.join(x) for x in plan.steps
        )
        replace_file(host.folder / STEPS_FILE, os.fsencode("\n".join([*lines, ""])))
        return
    with exclusive(host.folder):
        _run_with_systemd(run, plan, own_steps)


def _run_with_systemd(run: Apply, plan: Plan, own_steps: _OwnSteps) -> None:
    from quorumvault_admin.site.debian import COMMANDS, backup_trial

    for name, *arguments in plan.steps:
        if name in own_steps:
            own_steps[name](*arguments)
            continue
        if name == "try_backup":
            code = subprocess.call(backup_trial(), stdin=subprocess.DEVNULL)
            run.has_backup = code == Exit.OK
            if code not in (Exit.OK, Exit.PARTIAL) and not arguments:
                raise Failure(
                    "the backup service would fail as above, so no service was stopped. Correct "
                    "BACKUP_URL or BACKUP_OPTIONS in /etc/quorumvault/environment; a folder also "
                    "needs ReadWritePaths= in the unit. If the storage is only down, add --force",
                    Exit.USAGE,
                )
            continue
        # The custodians' words may come through a pipe, which no other step must read.
        stdin = None if name == "instead_of_node" else subprocess.DEVNULL
        for command in COMMANDS[name]:
            if code := subprocess.call([*command, *arguments], stdin=stdin):
                print_message("Not all steps are done. Repeat this command to go on.")
                raise typer.Exit(code)


@app.command("unpack")
def unpack(
    file: Annotated[Path, typer.Argument(description="The site file.")],
    folder: Annotated[Path, typer.Option(description="The folder to create or update.")],
    fingerprint: Fingerprint = None,
    package: Package = None,
) -> None:
    """Check a site file and write its content to a folder, for Helm or 'cluster deploy'."""
    from quorumvault_admin.site.apply import compare, plan_files, write_files

    host = _host(folder)
    found = compare(host, file, package)
    _show(plan := plan_files(found), fingerprint)
    _confirm(plan, fingerprint)
    write_files(host, found, file, print_message)


@app.command("request")
def request(folder: Folder = None) -> None:
    """Make a new TLS key on this machine, and write a request for 'certs sign' to this folder.

    The machine keeps using its present certificate. Repeating the command makes no further key.
    """
    from quorumvault_admin.site import changes, requests, site_file
    from quorumvault_admin.site.apply import require_installed

    host = _host(folder)
    identity = require_installed(host).identity
    layout = host.layout(identity.seat)
    changes.require_seat(layout, identity)
    layout.make_folders()
    made, pem = requests.create(layout, identity)
    path = Path(f"{site_file.file_stem(identity.name, identity.seat)}.request")
    replace_file(path, pem, 0o644)
    print_message(
        f"Send {path} to the coordinator. It is for {identity}, and has no secret.\n"
        f"Tell the coordinator its fingerprint through another channel: {made.fingerprint}"
    )


@app.command("erase")
def erase(
    old: Annotated[
        bool,
        typer.Option(
            "--old", description="Erase only what a replacement or restore has set aside."
        ),
    ] = False,
    folder: Folder = None,
    yes: Yes = False,
) -> None:
    """Delete a stopped node's data, TLS key, seat package and SoftHSM token. Settings stay.

    For keys in another HSM, first run 'quorumvault-local destroy'. The exit code is 9 if something
    is left, such as files behind a link.
    """
    from quorumvault_admin.site.erase import erase as erase_files
    from quorumvault_cli.terminal import confirm_or_cancel

    def approve(whose: str, paths: Sequence[Path]) -> None:
        print_message("\n  ".join([f"These are the keys and data of {whose}:", *map(str, paths)]))
        if not yes:
            confirm_or_cancel("Delete them for good?")

    if erase_files(_host(folder), old=old, approve=approve):
        print_message("They are deleted. An HSM other than SoftHSM was not changed.")
    else:
        print_message("There is nothing to erase.")


@app.command("script")
def script(
    image: Annotated[
        str, typer.Option(description="This image's name.")
    ] = f"quorumvault:{VERSION}",
    install: Annotated[
        bool,
        typer.Option(
            "--install", description="Print commands for 'sudo sh' that install the script."
        ),
    ] = False,
) -> None:
    """Print the script that provides the command 'quorumvault' on a machine with only Docker."""
    from quorumvault_admin.site.compose import TEMPLATES

    if not re.fullmatch(r"\w[\w./:@-]*", image, re.ASCII):
        raise Failure(f"--image {image!r} is not the name of an image", Exit.USAGE)
    if not (path := TEMPLATES / "site/quorumvault").exists():
        raise Failure("only the image has this script: run the command with Docker", Exit.USAGE)
    text = path.read_text().replace("@IMAGE@", image)
    if install:
        text = path.with_name("install.sh").read_text().replace("@SCRIPT@\n", text)
    typer.echo(text, nl=False)
