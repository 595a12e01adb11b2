"""The errors of this package, with their messages (keeps I9 and I11).

A message is one line that names the next step. No message, repr or traceback contains a PIN, a key,
a custodian's words or sealed contents.
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

# ruff: noqa: N818 - the names describe the state that was found

_BEFORE_PROVISIONING: Final = (
    "check that it is this node's token and that this user may read all of it. Only if the token "
    "is new, provision it with the package of this seat (quorumvault-local provision)"
)

NAME_THE_MODULE: Final = (
    "name the vendor's PKCS#11 module (hsm.module, --module), and not another of its libraries"
)


class HsmError(Exception):
    """Base class of the errors of this package."""

    def extend(self, text: str) -> None:
        """Add a sentence to the message, which stays one line."""
        self.args = (f"{self}. {text}",)


@contextmanager
def followed_by(clean_up: Callable[[], object]) -> Iterator[None]:
    """Run `clean_up` after the `with` block, as `finally` would.

    If the block has raised an error, an HsmError of `clean_up` does not replace that error.
    """
    try:
        yield
    except BaseException:
        with suppress(HsmError):
            clean_up()
        raise
    clean_up()


class Diagnosed(HsmError):
    """An error whose `cause` and `next_step` are also shown separately, as by `doctor`."""

    def __init__(self, cause: str, next_step: str) -> None:
        self.cause, self.next_step, self.why = cause, next_step, f"{cause}: {next_step}"
        HsmError.__init__(self, self.why)


class ModuleMissing(HsmError):
    """The file does not exist or is no PKCS#11 library."""

    def __init__(
        self, module: object, why: str, step: str = "install it or correct hsm.module"
    ) -> None:
        super().__init__(f"PKCS#11 module {module} cannot be loaded ({why}): {step}")


class ModuleDown(HsmError):
    """The library cannot be initialised: its device, daemon or token directory is missing."""

    def __init__(self, module: object, why: str) -> None:
        super().__init__(
            f"PKCS#11 module {module} cannot be initialised ({why}): check its device or token "
            "directory (for SoftHSM, see SOFTHSM2_CONF; for NSS, hsm.init_args)"
        )


class LoadedBeforeFork(HsmError):
    """A forked child cannot use the PKCS#11 state of its parent."""

    def __init__(self, module: object) -> None:
        super().__init__(
            f"PKCS#11 module {module} was loaded before a fork: open the HSM after the last fork"
        )


class TokenMissing(Diagnosed):
    """No token with the configured label and serial number is visible.

    `seen` has the labels of the others, or the serial numbers of those with this label.
    """

    def __init__(
        self,
        label: str,
        module: object,
        seen: Sequence[str] = (),
        *,
        serial: str = "",
        step: str = "",
    ) -> None:
        shown = ", ".join(map(repr, seen)) or "no token"
        wanted = f"{label!r} with serial number {serial!r}" if serial else repr(label)
        step = step or (
            f"check hsm.token_{'serial' if serial else 'label'}, that the node's own token is "
            "attached, and that this user has permission to read it (for SoftHSM look at "
            "SOFTHSM2_CONF)"
        )
        super().__init__(f"no token labelled {wanted} in {module}, which shows {shown}", step)


class TokenAmbiguous(Diagnosed):
    """Several tokens match the settings."""

    def __init__(self, label: str, module: object, serials: Sequence[str]) -> None:
        step = "choose one with hsm.token_serial or --token-serial"
        if len(set(serials)) < len(serials):
            step = "remove the copy, or the second connection to the same device"
        super().__init__(
            f"more than one token labelled {label!r} in {module}, with the serial numbers "
            f"{', '.join(map(repr, serials))}",
            step,
        )


class TokenExists(HsmError):
    """A token with this label exists already."""

    def __init__(self, label: str, module: object) -> None:
        super().__init__(
            f"a token labelled {label!r} exists already in {module}: provision it without "
            "--init-token, choose another label, or remove it first"
        )


class PinWrong(HsmError):
    """The PIN was refused. This process never tries it again, because tokens lock themselves."""

    def __init__(self, label: str, form: str = "") -> None:
        """Build the message for a PIN that the token with this label has refused.

        `form` describes the device's format for PINs, if the refused PIN does not have it.
        """
        why = f" ({form})" if form else ""
        super().__init__(
            f"token {label!r} refused the PIN{why}; it was tried once and will not be tried again: "
            "write the correct PIN to the PIN file (hsm.pin_file, --pin-file) and restart; if the "
            "PIN was corrected on the HSM, delete pin-refused in the node's data directory"
        )


class PinLocked(HsmError):
    """The token has locked its user PIN, or never had one."""

    def __init__(self, label: str) -> None:
        super().__init__(
            f"the user PIN of token {label!r} is locked or not set: the security officer must "
            "set it again"
        )


class PinFinalTry(HsmError):
    """One more wrong PIN would lock the user, so none was tried."""

    def __init__(self, label: str) -> None:
        super().__init__(
            f"token {label!r} locks its user after one more wrong PIN, so none was tried: log in "
            "once with the vendor's tool, or let the security officer set the PIN again"
        )


class PinChangeUnconfirmed(HsmError):
    """The device failed during a change of the PIN."""

    def __init__(self, label: str, why: str) -> None:
        super().__init__(
            f"token {label!r} has the old or the new PIN ({why}): keep both files, and run this "
            "command again"
        )


class KeyMissing(Diagnosed):
    """A key of the seat is not on the token."""

    def __init__(self, name: str, label: str) -> None:
        super().__init__(f"key {name} is not on token {label!r}", _BEFORE_PROVISIONING)


class KeyAmbiguous(HsmError):
    """Several keys have the same name."""

    def __init__(self, name: str, label: str) -> None:
        super().__init__(
            f"key {name} exists several times on token {label!r}: destroy the vault's keys there "
            "and provision again"
        )


class KeyMismatch(HsmError):
    """A key does not match its *check value*, the fingerprint that cluster.json has for it."""

    def __init__(self, name: str, where: str) -> None:
        super().__init__(
            f"key {name} {where} differs from its check value in cluster.json: it is of another "
            "vault, seat or ceremony; use the token and package for this one"
        )


class NodeKeyChanged(HsmError):
    """The node key is not the one with which this process opened its store."""

    def __init__(self, label: str) -> None:
        super().__init__(
            f"key node on token {label!r} is not the one that this node started with: insert the "
            "node's own token, or restart if it was provisioned again"
        )


class KeyExposed(HsmError):
    """A key could be extracted from its token."""

    def __init__(self, name: str, label: str) -> None:
        super().__init__(
            f"key {name} on token {label!r} is extractable or not sensitive: destroy the vault's "
            "keys there and provision again"
        )


class MechanismMissing(HsmError):
    """The device lacks a required mechanism."""

    def __init__(self, mechanism: str, label: str) -> None:
        super().__init__(
            f"token {label!r} does not offer {mechanism}: enable the mechanism on the device or "
            "use another one"
        )


class SelfTestFailed(HsmError):
    """The device returned a wrong result."""

    def __init__(self, what: str, label: str) -> None:
        super().__init__(f"token {label!r} failed its self-test ({what}): take it out of service")


class SealBroken(HsmError):
    """Sealed bytes were altered, or are of another record or an unknown sealing key."""

    def __init__(self, why: str) -> None:
        super().__init__(
            f"sealed registration does not open ({why}): compare this node's disk with its peers"
        )


class HsmUnavailable(HsmError):
    """The device or its session is not available now; the same call may succeed later."""

    def __init__(self, why: str) -> None:
        super().__init__(f"HSM away ({why}): check the device, its connection and its log")
        self.why = why


class HsmRefused(Diagnosed, HsmUnavailable):
    """The device refuses a call of `function` until an operator acts; `code` is its answer."""

    def __init__(
        self, what: str, next_step: str, code: int | None = None, function: str = ""
    ) -> None:
        super().__init__(f"the HSM refuses permanently ({what})", next_step)
        self.what, self.code, self.function = what, code, function


class ObjectGone(HsmUnavailable):
    """The device does not know an object, which another process may have destroyed."""


class DeviceFull(Diagnosed, HsmUnavailable):
    """The device has no room for another object. Another user of it may free some."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"the HSM is full ({what})",
            "delete objects that are not the vault's, or fetch the device's audit log if that is "
            "full",
        )


class TokenDiskFull(HsmUnavailable):
    """The disk with SoftHSM's files has no room for a stamp, or for a safe login."""

    def __init__(self) -> None:
        self.why = (
            "the disk of SoftHSM's token is full: delete files on it that are not the vault's, or "
            "enlarge it"
        )
        HsmError.__init__(self, self.why)


class CallHangs(Diagnosed, HsmUnavailable):
    """A function of the PKCS#11 library does not return, so this process cannot use the HSM."""

    def __init__(self, function: str, seconds: float, waits_for: str = "") -> None:
        call = f"{function}, which waits for {waits_for}," if waits_for else function
        super().__init__(
            f"the PKCS#11 call {call} has not returned for {seconds:.0f} s",
            "check the device, its network and its daemon, and that this process gets enough CPU "
            "time; restart the node or the command if it stays so",
        )


class HsmBusy(HsmError):
    """Too many requests are waiting; the same call may succeed later."""

    def __init__(self, waiting: int) -> None:
        super().__init__(f"HSM busy ({waiting} requests waiting): try again shortly")


class HsmClosed(HsmError):
    """The HSM was used before start() or after close()."""

    def __init__(self) -> None:
        super().__init__("HSM is not open: call start() before, and nothing after close()")


class StampMissing(HsmError):
    """The token has no stamp: it was never provisioned, or `destroy` removed the stamp."""

    def __init__(self, label: str) -> None:
        super().__init__(f"token {label!r} has no stamp: {_BEFORE_PROVISIONING}")


class AlreadyProvisioned(HsmError):
    """The token has keys of the vault or a stamp already; two sets of keys would mix."""

    def __init__(self, label: str, *, finished: bool) -> None:
        state = "is provisioned already" if finished else "has an unfinished provisioning"
        super().__init__(
            f"token {label!r} {state}: to provision it again, run `quorumvault-local destroy` first"
        )


class PackageBroken(HsmError):
    """A seat package is damaged, of a newer format, or of another vault or seat."""

    def __init__(self, why: str) -> None:
        super().__init__(f"seat package refused: {why}")


class WordsWrong(HsmError):
    """The custodians' words are mistyped, too few, too many, or of another seat."""

    def __init__(self, why: str) -> None:
        super().__init__(f"custodians' words refused: {why}")
