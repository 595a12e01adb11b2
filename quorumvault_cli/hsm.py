"""``quorumvault hsm``: provision a data center's token, change its PIN, or destroy its keys."""

from __future__ import annotations

import re
import signal
import sys
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

import typer

from quorumvault_admin.errors import translating
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import CheckWords, StorageOption, Yes
from quorumvault_cli.output import print_message
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.files import place, read_bytes, read_pin, read_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.membership.cluster_file import ClusterFile
    from hsm.probe import Seat
    from hsm.settings import HsmSettings, Pin

app = typer.Typer(no_args_is_help=True)

CUSTODIANS: Final = 3

MODULE: Final = typer.Option("--module", description="The PKCS#11 library.", dir_okay=False)
LABEL: Final = typer.Option("--token-label", description="The label of the HSM token.")
SERIAL: Final = typer.Option(
    "--token-serial",
    description="The token's serial number, if several tokens have that label.",
    show_default=False,
)
PIN_FILE: Final = typer.Option("--pin-file", description="A file with the user PIN.")
WORDS_FILE: Final = typer.Option(
    "--words-file", description="A file with one custodian's words; give three. Default: type them."
)
INIT_ARGS: Final = typer.Option(
    "--init-args", description="Text to pass to the library's C_Initialize.", show_default=False
)


def _pin(path: Path, option: str) -> Pin:
    from hsm.settings import Pin

    return Pin(read_pin(path, option))


def token_settings(
    module: Path, token_label: str, pin_file: Path, init_args: str, token_serial: str
) -> HsmSettings:
    """Check the options that name a token, and read its PIN."""
    from hsm.settings import HsmSettings
    from hsm.slots import LABEL_BYTES

    label = token_label.rstrip()  # PKCS#11 pads labels with spaces
    if not (label.isprintable() and 1 <= len(label.encode()) <= LABEL_BYTES):
        raise InputError(
            f"--token-label {token_label!r}: give printable text of 1 to {LABEL_BYTES} bytes"
        )
    pin = _pin(pin_file, "--pin-file")
    return HsmSettings(module, label, pin, init_args, token_serial=token_serial)


def _mechanism(text: str) -> int | None:
    if text == "auto":
        return None
    if not re.fullmatch("0x[0-9a-f]{1,8}", text, re.IGNORECASE):
        raise InputError(f"--keygen-mechanism {text!r}: give auto, or a CKM_ number like 0x350")
    return int(text, 16)


def _words(files: list[Path]) -> list[str]:
    """The words of three custodians, from files, stdin or the terminal."""
    from hsm.words import parse_share

    if files:
        option = "--words-file"
        given = [(place(path, option), read_text(path, option, secret=True)) for path in files]
    elif sys.stdin.isatty():
        return _ask_words()
    else:
        lines = enumerate(read_text(None, "the words").split("\n"), start=1)
        given = [(f"line {number} of stdin", line) for number, line in lines if line.strip()]
        if len(given) != CUSTODIANS:
            raise InputError(
                f"stdin has {len(given)} lines of words: give one line for each of three "
                "custodians, or --words-file three times"
            )
    shares: list[str] = []
    for where, text in given:
        shares.append(parse_share(text, where, shares))
    return shares


def _ask_words() -> list[str]:
    """Ask for each custodian's words, and check them while that person is still at the keyboard."""
    from hsm.errors import WordsWrong
    from hsm.words import parse_share
    from quorumvault_cli.terminal import ask_secret, say

    say("The first four letters of each word are enough.")
    shares: list[str] = []
    while len(shares) < CUSTODIANS:
        typed = ask_secret(f"33 words of custodian {len(shares) + 1} of {CUSTODIANS}", tabs=True)
        try:
            shares.append(parse_share(typed, "this share", shares))
        except WordsWrong as error:
            say(str(error))
    return shares


@app.command("provision")
def provision(
    cluster_file: Annotated[Path, typer.Option(description="The vault's cluster.json.")],
    node: Annotated[int, typer.Option(description="The id of the node that uses this token.")],
    package: Annotated[Path, typer.Option(description="The seat package.")],
    module: Annotated[Path | None, MODULE] = None,
    token_label: Annotated[str | None, LABEL] = None,
    pin_file: Annotated[Path | None, PIN_FILE] = None,
    words_file: Annotated[list[Path] | None, WORDS_FILE] = None,
    init_token: Annotated[
        bool, typer.Option("--init-token", description="Initialise a blank token first.")
    ] = False,
    so_pin_file: Annotated[
        Path | None,
        typer.Option(description="A file with the security officer's PIN, for --init-token."),
    ] = None,
    token_serial: Annotated[str, SERIAL] = "",
    init_args: Annotated[str, INIT_ARGS] = "",
    key_type: Annotated[
        Literal["auto", "generic-secret", "sha512-hmac"],
        typer.Option(description="The PKCS#11 type of the keys."),
    ] = "auto",
    keygen_mechanism: Annotated[
        str, typer.Option(description="The mechanism that generates the node's key, like 0x350.")
    ] = "auto",
    stamp_storage: Annotated[
        Literal["auto", "data-object", "key-ids"],
        typer.Option(
            description="How the token stores the stamp, which detects an old copy of the disk."
        ),
    ] = "auto",
    url: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="URL",
            description="The storage of the backups, to count the keys that --ended-until revives.",
        ),
    ] = None,
    storage_option: StorageOption = None,
    check: CheckWords = False,
    yes: Yes = False,
) -> None:
    """Import a seat's keys into an HSM token, and create the node's own key there.

    It tries the token with throwaway keys, and then needs the recovery words of three custodians.
    During a restore, it shows the chosen backup and asks the custodians to consent, unless you give
    --yes. A restore with --ended-until also needs --from. The exit code is 8 if the token is
    already provisioned, or if cluster.json does not match the backup.
    """
    from cluster.limits import MAX_STAMP_MS
    from cluster.membership.cluster_file import ClusterFileError, load
    from cluster.raft.hsm_stamp import enrolment
    from hsm import provisioning
    from hsm.speed import describe_hmac
    from quorumvault_admin.seats import HSM_ERRORS, read_package, seat_of
    from quorumvault_cli.terminal import require_terminal
    from quorumvault_cli.vault_access import disable_core_dumps
    from quorumvault_cli.vault_restore.consent import showing_restore

    disable_core_dumps()
    with failing({ClusterFileError: Exit.USAGE}):
        cluster = load(cluster_file)
        entry = cluster.node(node)
    seat = seat_of(cluster, node)
    if check:
        with showing_restore(cluster, url, storage_option, ask=False, must_count=False) as show:
            _check_words(
                cluster, seat, read_package(package, cluster, seat), words_file or [], show
            )
        return
    if module is None or token_label is None or pin_file is None:
        raise Failure("give --module, --token-label and --pin-file, or --check", Exit.USAGE)
    settings = replace(
        token_settings(module, token_label, pin_file, init_args, token_serial),
        key_type=key_type,
        keygen_mechanism=_mechanism(keygen_mechanism),
        stamp_storage=stamp_storage,
    )
    make_token = _token_maker(settings, so_pin_file) if init_token else None
    if cluster.epoch and not yes:
        require_terminal("the custodians' consent to a restore", "--check to see it, then --yes")
    loads = bool(cluster.epoch) and node in cluster.founders()
    with (
        showing_restore(cluster, url, storage_option, ask=not yes, must_count=loads) as approve,
        translating(HSM_ERRORS),
    ):
        content = read_package(package, cluster, seat)
        if init_token:
            provisioning.require_blank_token(
                module, token_label=settings.token_label, init_args=init_args
            )
        speed = provisioning.provision(
            settings,
            package=content,
            words=partial(_words, words_file or []),
            cluster_id=cluster.cluster_id,
            seat=seat.seat,
            check_values=seat.check_values,
            enrolment=enrolment(cluster.life_id, entry.id),
            threshold=seat.threshold,
            seats=seat.seats,
            shards=cluster.shards,
            approve=approve,
            create_token=make_token,
        )
    print_message(f"{describe_hmac(speed.hmac_ms)}; a stamp takes {speed.stamp_ms:.0f} ms")
    if speed.stamp_ms > MAX_STAMP_MS:
        print_message(
            f"warning: elections allow for {MAX_STAMP_MS} ms: check the device and its network"
        )
    if not cluster.epoch and node in cluster.founders():
        print_message(
            f"Node {node} ({entry.dc}) will found vault {cluster.name} without any accounts. "
            "If it has run before, do not start it: see docs/operate/disaster-recovery.md."
        )
    step = "start the node"
    if loads:
        step = "load the backup with 'quorumvault-local restore --from URL'"
    print_message(
        f"token {token_label!r} has the keys of seat {entry.seat} and is enrolled for node {node}: "
        f"{step}"
    )


def _token_maker(settings: HsmSettings, so_pin_file: Path | None) -> Callable[[], None]:
    from hsm.provisioning import init_token

    if so_pin_file is None:
        raise Failure("--init-token needs --so-pin-file", Exit.USAGE)
    if settings.token_serial:
        raise Failure(
            "--init-token takes the first blank token, which may get a new serial number: leave "
            "out --token-serial (hsm.token_serial), or initialise the token with the vendor's tool",
            Exit.USAGE,
        )
    return partial(
        init_token,
        settings.module,
        token_label=settings.token_label,
        so_pin=_pin(so_pin_file, "--so-pin-file"),
        pin=settings.pin,
        init_args=settings.init_args,
    )


def _check_words(
    cluster: ClusterFile,
    seat: Seat,
    package: bytes,
    files: list[Path],
    show: Callable[[bytes], None],
) -> None:
    from hsm.key_names import IDENTITY
    from hsm.prf import backup_key
    from hsm.provisioning import open_seat
    from quorumvault_admin.seats import HSM_ERRORS

    with translating(HSM_ERRORS):
        keys = open_seat(package, _words(files), cluster.cluster_id, seat)
    show(backup_key(keys[IDENTITY]))
    print_message(
        f"the words open the package of seat {seat.seat}, and its {len(keys)} keys are those of "
        f"vault {cluster.name}; no token was touched"
    )


@app.command("repack")
def repack(
    package: Annotated[Path, typer.Option(description="The seat package.")],
    out: Annotated[Path, typer.Option(description="The new package; it must not exist.")],
    shares_dir: Annotated[
        Path, typer.Option(description="Write the new recovery words to files here (mode 0600).")
    ],
    words_file: Annotated[list[Path] | None, WORDS_FILE] = None,
) -> None:
    """Change a seat's custodians by writing a new package with new words. Run it offline."""
    from hsm import repacking
    from hsm.package import read_header
    from quorumvault_admin.repack import RepackFiles
    from quorumvault_admin.seats import HSM_ERRORS
    from quorumvault_cli.vault_access import disable_core_dumps

    disable_core_dumps()
    with translating(HSM_ERRORS):
        old = read_bytes(package, "--package")
        seat = read_header(old).seat
        files = RepackFiles(out, shares_dir, seat)
        files.check()  # Check before the custodians type their words.
        files.write(*repacking.repack(old, _words(words_file or [])))
    print_message(
        f"{out} has the keys of seat {seat}; its words are in {shares_dir}. Next steps:\n"
        "  1. Give each of five custodians one file of words, and wipe these files here.\n"
        "  2. Let them try their words: 'quorumvault hsm provision --check' with the new package.\n"
        f"  3. Replace every copy of the old package, also seats/seat-{seat}.package and those in "
        "nodes/: the old words still open it."
    )


@app.command("change-pin")
def change_pin(
    module: Annotated[Path, MODULE],
    token_label: Annotated[str, LABEL],
    pin_file: Annotated[Path, PIN_FILE],
    new_pin_file: Annotated[Path, typer.Option(description="A file with the new user PIN.")],
    token_serial: Annotated[str, SERIAL] = "",
    init_args: Annotated[str, INIT_ARGS] = "",
) -> None:
    """Change the user PIN of an HSM token. The node may keep running.

    Afterwards, write the new PIN to the node's PIN file. If the command is interrupted, repeat it.
    """
    settings = token_settings(module, token_label, pin_file, init_args, token_serial)
    print_message(
        f"{set_pin(settings, new_pin_file, '--new-pin-file')}: write it to the node's PIN file; "
        "restart the node if it reads a copy, such as a systemd credential"
    )


def set_pin(settings: HsmSettings, new_pin_file: Path, name: str) -> str:
    """Change the HSM token's PIN to the one in a file, and return a message about the result.

    Errors refer to the file as `name`.
    """
    from hsm import pin_change
    from quorumvault_admin.seats import HSM_ERRORS
    from quorumvault_cli.vault_access import disable_core_dumps

    disable_core_dumps()
    new = _pin(new_pin_file, name)
    if new.fingerprint() == settings.pin.fingerprint():
        raise InputError(f"the PIN file and {name} have the same PIN: give a new one")
    with translating(HSM_ERRORS), ExitStack() as handlers:
        # SoftHSM rewrites the token's file in place, and must not be stopped in the middle.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            handlers.callback(signal.signal, number, signal.signal(number, signal.SIG_IGN))
        changed = pin_change.change_pin(settings, new)
    return f"token {settings.token_label!r} {'now' if changed else 'already'} has the new PIN"


@app.command("destroy")
def destroy(
    module: Annotated[Path, MODULE],
    token_label: Annotated[str, LABEL],
    pin_file: Annotated[Path, PIN_FILE],
    token_serial: Annotated[str, SERIAL] = "",
    init_args: Annotated[str, INIT_ARGS] = "",
    cluster_file: Annotated[
        Path | None, typer.Option(description="The cluster.json of the node whose keys you mean.")
    ] = None,
    node: Annotated[int | None, typer.Option(ge=1, description="That node's id.")] = None,
    yes: Yes = False,
) -> None:
    """Destroy all vault keys on an HSM token, before another node takes over the seat.

    It first says whose keys they are. With --yes, the exit code is 8 if they belong neither to
    --node nor to a former node of its vault. A restored vault cannot detect another's token.
    """
    from cluster.membership.cluster_file import ClusterFileError, load
    from hsm import provisioning
    from quorumvault_admin.seats import HSM_ERRORS
    from quorumvault_admin.token_holder import read_holder
    from quorumvault_cli.terminal import confirm_or_cancel

    if (cluster_file is None) != (node is None):
        raise Failure("give both --cluster-file and --node, or neither", Exit.USAGE)
    with failing({ClusterFileError: Exit.USAGE}):
        cluster = load(cluster_file) if cluster_file else None
    settings = token_settings(module, token_label, pin_file, init_args, token_serial)
    with translating(HSM_ERRORS):
        holder = read_holder(settings)
    whose = holder.describe(cluster) if holder else "no node that can be identified"
    found = f"token {token_label!r} belongs to {whose}"
    if holder and cluster and node and holder.is_stranger(cluster, node):
        found += f", NOT to node {node} of {cluster_file}"
        if yes:
            raise Failure(
                f"{found}, so nothing was changed: check the token's label, or leave out --yes "
                "and answer the question",
                Exit.CONFLICT,
            )
    print_message(found)
    if not yes:
        confirm_or_cancel("Destroy all vault keys on it? Its node can never start again.")
    with translating(HSM_ERRORS):
        count = provisioning.destroy(settings)
    print_message(f"{count} objects destroyed on token {token_label!r}")
