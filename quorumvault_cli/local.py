"""The program ``quorumvault-local``: the commands for the node of this machine.

They take the node's id, files and HSM from its node.toml, so they are the same in the Debian
package, in a container and in a pod. The Debian package's wrapper script only runs them as the
node's user, with the node's environment and PIN, and makes the necessary calls to systemd.
"""

from __future__ import annotations

import os
import secrets
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_admin.errors import ConflictError, InvalidInputError, translating
from quorumvault_cli import __main__ as process
from quorumvault_cli.exits import EXIT_CODES, Exit, Failure, failing, run_program
from quorumvault_cli.options import CheckWords
from quorumvault_cli.output import print_message
from quorumvault_cli.presentation import HELP_OPTIONS, tidy_help
from quorumvault_cli.program import command
from quorumvault_engines.durable_file import replace_file, sync_directory

if TYPE_CHECKING:
    from cluster.membership.cluster_file import ClusterFile
    from hsm.settings import HsmSettings
    from node.config.node_toml import NodeConfig

PROGRAM: Final = "quorumvault-local"
CONFIG_VARIABLE: Final = "QUORUMVAULT_LOCAL_CONFIG"
DEFAULT_CONFIG: Final = "/etc/quorumvault/node.toml"
PIN_BYTES: Final = 18
"""The random bytes in a generated PIN. They are encoded as 24 characters, which is within the
limits of the known HSMs."""
DELEGATES: Final = {
    "doctor": "doctor",
    "validate": "config validate",
    "renew": "certs renew",
    "provision": "hsm provision",
    "restore": "node restore",
    "compact": "node compact",
    "destroy": "hsm destroy",
}
"""Maps a command of `quorumvault-local` to the command of `quorumvault` that does its work, and to
which all further options are passed."""
_PASSING: Final = {"allow_extra_args": True, "ignore_unknown_options": True}

app = typer.Typer(
    name=PROGRAM,
    description=f"Commands for the node of this machine, which {DEFAULT_CONFIG} configures. "
    f"{CONFIG_VARIABLE} names another file.",
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": HELP_OPTIONS},
)


def _path() -> Path:
    return Path(os.environ.get(CONFIG_VARIABLE) or DEFAULT_CONFIG)


def _config() -> NodeConfig:
    from quorumvault_admin import local_node

    return local_node.configuration(_path())


def _delegate(name: str, *options: object) -> None:
    """Run the command that does the work. It returns only if that command succeeds."""
    try:
        command()([*DELEGATES[name].split(), *map(str, options)], prog_name="quorumvault")
    except SystemExit as end:
        if end.code:
            raise


def _token_settings(config: NodeConfig) -> HsmSettings:
    from quorumvault_cli.hsm import token_settings

    hsm = config.hsm
    return token_settings(
        hsm.module, hsm.token_label, hsm.pin_file, hsm.init_args, hsm.token_serial
    )


def _token_options(config: NodeConfig) -> list[str]:
    return [
        f"--module={config.hsm.module}",
        f"--token-label={config.hsm.token_label}",
        f"--token-serial={config.hsm.token_serial}",
        f"--init-args={config.hsm.init_args}",
        f"--pin-file={config.hsm.pin_file}",
    ]


@app.command()
def ready(
    verbose: Annotated[
        bool, typer.Option("--verbose", description="Also show passing checks.")
    ] = False,
) -> None:
    """Show whether the node is ready, and the checks that fail.

    The exit code is 4 if the node is not ready, and 3 if it does not answer.
    """
    from quorumvault_admin import local_node

    is_ready, text = local_node.readiness(local_node.ops_address(_path()), verbose=verbose)
    typer.echo(text, nl=False)
    raise typer.Exit(Exit.OK if is_ready else Exit.DEGRADED)


@app.command()
def metrics(
    names: Annotated[
        list[str] | None,
        typer.Argument(
            description="Beginnings of names, with or without quorumvault_. Default: all."
        ),
    ] = None,
) -> None:
    """Show the node's metrics. The exit code is 7 if a name matches no metric."""
    from quorumvault_admin import local_node

    lines = local_node.metrics(local_node.ops_address(_path()), names or ())
    for line in lines:
        typer.echo(line)
    if not lines:
        print_message("these metrics have no samples yet")


@app.command(context_settings=_PASSING)
def doctor(context: typer.Context) -> None:
    """Check the node's files, disk, ports and HSM, with the options of 'quorumvault doctor'."""
    from quorumvault_admin import local_node

    with suppress(InvalidInputError):  # the first check reports it
        # Outside the node's container, the checks would take a running node for a stopped one.
        local_node.process_id(_config())
    _delegate("doctor", f"--config={_path()}", *context.args)


@app.command(context_settings=_PASSING)
def validate(context: typer.Context) -> None:
    """Check the configuration and the certificate, as 'quorumvault config validate --strict'."""
    _delegate("validate", f"--config={_path()}", "--strict", *context.args)


@app.command()
def reload() -> None:
    """Check the configuration and the certificate, and let the running node load them."""
    from node.config.tls_files import kubelet_links
    from quorumvault_admin import local_node

    _delegate("validate", f"--config={_path()}", "--strict", "--offline")
    config = _config()
    expiry = local_node.reload(config)
    print_message(
        f"node {config.node_id} has reloaded; its certificate is valid until "
        f"{expiry:%Y-%m-%d %H:%M:%S} UTC"
    )
    if kubelet_links(config):
        print_message(
            "Kubernetes may take two minutes to deliver a changed Secret, and the node then loads "
            "its certificates by itself: repeat this command to see the new date"
        )


@app.command(context_settings=_PASSING)
def renew(context: typer.Context) -> None:
    """Renew the certificate with --sign-command, as 'quorumvault certs renew --config'."""
    _delegate("renew", f"--config={_path()}", *context.args)


@app.command(context_settings=_PASSING)
def provision(
    context: typer.Context,
    init_token: Annotated[
        bool,
        typer.Option(
            "--init-token",
            description="Initialise a blank token first. Missing PINs are generated.",
        ),
    ] = False,
    check: CheckWords = False,
    resume: Annotated[
        bool,
        typer.Option(
            "--resume",
            description="Do what is left: nothing if the token has this node's keys, and "
            "--init-token if SoftHSM has no token yet.",
        ),
    ] = False,
    # The Debian package's script asks this first, because there only root can write the PINs.
    needs_pins: Annotated[bool, typer.Option("--needs-pins", hidden=True)] = False,
    package: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORUMVAULT_LOCAL_PACKAGE",
            description="The seat package.",
            show_default="seat.package or seat-N.package beside the cluster file",
        ),
    ] = None,
    so_pin_file: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORUMVAULT_LOCAL_SO_PIN_FILE",
            description="A file with the security officer's PIN.",
            show_default="so-pin beside the PIN file",
        ),
    ] = None,
) -> None:
    """Import the seat's keys; three custodians type their words.

    Further options are those of 'quorumvault hsm provision'.
    """
    from hsm.softhsm_sync import is_softhsm
    from quorumvault_admin.restore.node import read_config

    config, cluster = read_config(_path())
    if package is None:
        package = config.cluster_file.with_name(f"seat-{cluster.node(config.node_id).seat}.package")
        package = package if package.exists() else package.with_name("seat.package")
    _require(package, "copy the seat package there")
    options = [f"--cluster-file={config.cluster_file}", f"--node={config.node_id}"]
    options.append(f"--package={package}")
    if check:
        _delegate("provision", *options, "--check", *context.args)
        return
    _require(config.hsm.module, "install the PKCS#11 library, or correct hsm.module")
    if init_token:
        _require_blank_token(config)
    elif resume and is_softhsm(config.hsm.module):
        with suppress(ConflictError):
            _require_blank_token(config)
            init_token = True
    if needs_pins:
        typer.echo("yes" if init_token else "no")
        return
    if resume and not init_token and _is_provisioned(config, cluster):
        print_message(f"token {config.hsm.token_label!r} has this node's keys already")
        return
    if init_token:
        so_pin_file = so_pin_file or config.hsm.pin_file.with_name("so-pin")
        for each in (config.hsm.pin_file, so_pin_file):
            _generate_pin(each)
        options += ["--init-token", f"--so-pin-file={so_pin_file}"]
    options += [f"--key-type={config.hsm.key_type}", f"--stamp-storage={config.hsm.stamp_storage}"]
    _delegate("provision", *options, *_token_options(config), *context.args)


def _require(path: Path, step: str) -> None:
    if not path.exists():
        raise Failure(f"{path} is missing, so nothing was changed: {step}", Exit.USAGE)


def _require_blank_token(config: NodeConfig) -> None:
    """Refuse an HSM token that is already initialized.

    This is checked before a PIN is generated, because an existing token would not accept the new
    PIN.
    """
    from hsm.provisioning import require_blank_token
    from quorumvault_admin.seats import HSM_ERRORS

    with translating(HSM_ERRORS):
        require_blank_token(
            config.hsm.module, token_label=config.hsm.token_label, init_args=config.hsm.init_args
        )


def _is_provisioned(config: NodeConfig, cluster: ClusterFile) -> bool:
    """Whether the HSM token is already provisioned for this node.

    The token of another node is refused now, before the custodians type their words.
    """
    from quorumvault_admin.seats import HSM_ERRORS
    from quorumvault_admin.token_holder import read_holder

    _require(config.hsm.pin_file, "write the token's PIN into the file secrets/pin")
    label = config.hsm.token_label
    settings = _token_settings(config)
    with translating(HSM_ERRORS):
        holder = read_holder(settings)
    if holder and holder != (config.node_id, cluster.life_id):
        raise Failure(
            f"token {label!r} belongs to {holder.describe(cluster)}: set hsm.token_label to a new "
            "token, or run 'quorumvault-local destroy'",
            Exit.CONFLICT,
        )
    return holder is not None


def _generate_pin(path: Path) -> None:
    if path.exists():
        return
    if not os.access(path.parent, os.W_OK):
        _require(path, "write a PIN into it, or let the node's user write to its folder")
    replace_file(path, f"{secrets.token_urlsafe(PIN_BYTES)}\n".encode())
    print_message(f"wrote a random PIN to {path}")


@app.command("change-pin")
def change_pin() -> None:
    """Change the token's PIN to that in pin.new, beside the PIN file. The node may keep running.

    pin.new then replaces the PIN file. If the command is interrupted, repeat it.
    """
    from quorumvault_cli import hsm

    config = _config()
    old = config.hsm.pin_file
    new = old.with_name("pin.new")
    _require(new, "write the new PIN into it")
    settings = _token_settings(config)
    if is_writable := os.access(old.parent, os.W_OK):
        replace_file(new, new.read_bytes())  # private and on the disk before the token needs it
    done = hsm.set_pin(settings, new, new.name)
    if is_writable:
        new.replace(old)
        sync_directory(old.parent)
        print_message(f"{done}, and so has {old}")
    else:
        print_message(f"{done}; {old} is read-only, so its source must get that PIN next")


@app.command(context_settings=_PASSING)
def restore(context: typer.Context) -> None:
    """Load a backup --from URL, with the options of 'quorumvault node restore'."""
    _delegate("restore", f"--config={_path()}", *context.args)


@app.command(context_settings=_PASSING)
def compact(context: typer.Context) -> None:
    """Remove all deleted data from the files of a stopped node, as 'quorumvault node compact'."""
    _delegate("compact", f"--config={_path()}", *context.args)


@app.command(context_settings=_PASSING)
def destroy(context: typer.Context) -> None:
    """Delete the vault's keys from the token of a stopped node. --yes skips the question."""
    from cluster.membership.cluster_file import ClusterFileError, load
    from quorumvault_admin import local_node

    config = _config()
    if local_node.is_running(config):
        raise Failure("the node is running: stop it first", Exit.USAGE)
    options = _token_options(config)
    if any(each.startswith("--token-label") for each in context.args):
        options.append("--token-serial=")  # The configured number is that of the node's own token.
    with suppress(ClusterFileError):  # The file may have been lost with the node's disk.
        load(config.cluster_file)
        options += [f"--cluster-file={config.cluster_file}", f"--node={config.node_id}"]
    _delegate("destroy", *options, *context.args)


def _dispatch() -> None:
    program = typer.main.get_command(app)
    for each in (program, *getattr(program, "commands", {}).values()):
        tidy_help(each)
    with failing(EXIT_CODES):
        program(prog_name=PROGRAM)


def run() -> None:
    """Run one command, and exit with its code."""
    process.run(lambda: run_program(_dispatch))


if __name__ == "__main__":
    run()
