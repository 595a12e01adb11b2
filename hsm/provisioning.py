"""Sets up a token for a seat, and destroys the vault's keys on it.

A token is provisioned completely or not at all: the stamp is written last, and an error destroys
the keys of this run, or names them. A provisioned token is refused, because two sets of keys would
mix. Keys are imported as sensitive and not extractable. The HSM generates the node's own key, which
never leaves it.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from hsm import rehearsal, slots, softhsm_header, stamps, yubihsm
from hsm.ceremony import join_seat_key
from hsm.errors import (
    AlreadyProvisioned,
    HsmError,
    HsmUnavailable,
    KeyMismatch,
    PackageBroken,
    TokenExists,
)
from hsm.key_names import IDENTITY, LABEL_PREFIX, NODE
from hsm.login import token_missing
from hsm.module import get_module
from hsm.package import open_package, read_header
from hsm.prf import backup_key, check_value
from hsm.probe import Seat, open_keys
from hsm.speed import Speed, measure_hmac_ms
from hsm.token import OpenToken, open_token
from hsm.undo import Created

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path
    from uuid import UUID

    from hsm.module import Module
    from hsm.settings import HsmSettings, Pin

_log = logging.getLogger(__name__)
_T = TypeVar("_T")


def init_token(
    module: Path, *, token_label: str, so_pin: Pin, pin: Pin, init_args: str = ""
) -> None:
    """Initialise a blank token and set both PINs; blocks.

    Raises:
        ValueError: the label is empty or longer than 32 bytes.
        TokenExists: a token has this label already.
        TokenMissing: the device has no blank token.
        ModuleMissing, HsmUnavailable.

    """
    if not 1 <= len(token_label.encode()) <= slots.LABEL_BYTES:
        raise ValueError(f"token label {token_label!r}: must be 1 to {slots.LABEL_BYTES} bytes")
    loaded = get_module(module, init_args)
    loaded.call(partial(_init_token, loaded, token_label, so_pin, pin))


def require_blank_token(module: Path, *, token_label: str, init_args: str = "") -> None:
    """Raise what `init_token` would raise about the device, and change nothing; blocks."""
    loaded = get_module(module, init_args)
    loaded.call(partial(_blank_slot, loaded, token_label))


def provision(
    settings: HsmSettings,
    *,
    package: bytes,
    words: Sequence[str] | Callable[[], Sequence[str]],
    cluster_id: UUID,
    seat: int,
    check_values: Mapping[str, bytes],
    enrolment: bytes,
    threshold: int = 3,
    seats: int = 5,
    shards: int = 1,
    approve: Callable[[bytes], None] | None = None,
    create_token: Callable[[], None] | None = None,
) -> Speed:
    """Import the keys of a seat, generate the node key, and write the first stamp; blocks.

    Returns the time that the token takes for an HMAC, and for a stamp of `shards` shards.

    Args:
        settings: an initialised token without keys of the vault.
        package: the content of the seat package.
        words: exactly three of the seat's five mnemonics, or a function that asks for them. It is
            called only after the token has passed the test in `hsm.rehearsal`.
        cluster_id: from cluster.json; the package must match.
        seat: from cluster.json; the package must match.
        check_values: from cluster.json, by key name.
        enrolment: the first stamp; at most stamps.MAX_STAMP_BYTES.
        threshold: from cluster.json.
        seats: from cluster.json.
        shards: from cluster.json.
        approve: called with K_backup after package and words were checked; it raises to refuse.
        create_token: creates the token after `approve`. If given, the test follows it instead.

    Raises:
        PackageBroken, WordsWrong, KeyMismatch, AlreadyProvisioned: nothing was changed.
        HsmError: the token or device failed. The message names the objects that may be left.

    """
    wanted = Seat(seat, seats, threshold, dict(check_values))
    stamps.pack(1, enrolment)  # raises if it is too long, before anything is changed
    check_package(package, cluster_id, wanted)

    def open_package_with_words() -> dict[str, bytes]:
        keys = open_seat(package, words() if callable(words) else words, cluster_id, wanted)
        if approve is not None:
            approve(backup_key(keys[IDENTITY]))
        return keys

    def rehearse(token: OpenToken, created: Created) -> float:
        _require_unprovisioned(token)
        try:
            return rehearsal.rehearse(token, created, imports=len(wanted.names), shards=shards)
        except HsmError:
            with suppress(HsmUnavailable):
                _require_unprovisioned(token)  # Another command may have disturbed this one.
            raise

    def import_keys(token: OpenToken, created: Created) -> float:
        return _import(token, created, keys, wanted, enrolment)

    def do_both(token: OpenToken, created: Created) -> Speed:
        return Speed(stamp_ms=rehearse(token, created), hmac_ms=import_keys(token, created))

    if create_token is None:
        stamp_ms = _creating(settings, rehearse)
        keys = open_package_with_words()  # No session is open, since it could expire meanwhile.
        return Speed(_creating(settings, import_keys), stamp_ms)
    keys = open_package_with_words()
    create_token()
    try:
        return _creating(settings, do_both)
    except HsmError as error:
        error.extend("The new token stays, so leave out --init-token next time")
        raise


def check_package(package: bytes, cluster_id: UUID, wanted: Seat) -> None:
    """Raise PackageBroken unless the package's header names this vault and seat.

    The header is not encrypted, so this needs no recovery words.
    """
    seat, seats, threshold = wanted.seat, wanted.seats, wanted.threshold
    header = read_header(package)
    if header.cluster_id != cluster_id:
        raise PackageBroken(
            f"it is for vault {header.cluster_id}, not {cluster_id}: use the one for this vault"
        )
    if header.seat != seat:
        raise PackageBroken(
            f"it is for seat {header.seat}, not {seat}: use the one for seat {seat}"
        )
    if (header.seats, header.threshold) != (seats, threshold):
        raise PackageBroken(
            f"it is for {header.threshold} of {header.seats} seats, not {threshold} of {seats}"
        )


def open_seat(
    package: bytes, words: Sequence[str], cluster_id: UUID, wanted: Seat
) -> dict[str, bytes]:
    """Return the checked keys of a package; raises PackageBroken, WordsWrong, KeyMismatch."""
    check_package(package, cluster_id, wanted)
    keys = open_package(package, join_seat_key(words))
    for name, key in keys.items():
        if check_value(key) != wanted.check_values[name]:
            raise KeyMismatch(name, f"in the package of seat {wanted.seat}")
    return keys


def destroy(settings: HsmSettings) -> int:
    """Destroy every vault key and stamp on the token; return their number.

    Raises:
        HsmError: the token or device failed; run it again to destroy the rest.

    """
    return with_token(settings, _destroy_all)


def with_token(settings: HsmSettings, work: Callable[[OpenToken], _T]) -> _T:
    """Open the token, and run `work` on it in the thread of its module."""
    module = get_module(settings.module, settings.init_args)

    def run() -> _T:
        token = open_token(module, settings)
        try:
            return work(token)
        finally:
            token.close()

    return module.call(run)


def _creating(settings: HsmSettings, work: Callable[[OpenToken, Created], _T]) -> _T:
    """Like `with_token`, but an error names the objects that `work` may have left on the token."""
    created, models = Created(), []

    def run(token: OpenToken) -> _T:
        models.append(token.model)
        return work(token, created)

    try:
        return with_token(settings, run)
    except BaseException as error:  # Outside the module's thread, it covers a hang and Ctrl-C.
        if left := created.labels:
            step = "`quorumvault-local destroy` or `quorumvault hsm destroy` removes them"
            if all(rehearsal.is_throwaway(each.removeprefix(LABEL_PREFIX)) for each in left):
                step = "the next run of this command removes them"
            if yubihsm.MODEL in models and any(stamps.LABEL in label for label in left):
                step += f"; {yubihsm.HIDDEN_OBJECTS}"
            text = f"The token may still have the objects {', '.join(left)}: {step}"
            if isinstance(error, HsmError):
                error.extend(text)
            else:
                _log.warning("%s", text)
        raise


def _require_unprovisioned(token: OpenToken) -> None:
    stamped = stamps.exists(token)
    if stamped or not all(map(rehearsal.is_throwaway, token.key_names())):
        raise AlreadyProvisioned(token.label, finished=stamped)


def _import(
    token: OpenToken, created: Created, keys: Mapping[str, bytes], seat: Seat, enrolment: bytes
) -> float:
    """Import the seat's keys, generate the node key, and write the first stamp.

    Returns the milliseconds that the token takes for one HMAC.
    """
    _require_unprovisioned(token)  # Another command may have come first while words were typed.
    with created.undone_on_error(token):
        rehearsal.self_test(token, created)
        for name, key in keys.items():
            created.add(token, name, partial(token.import_key, name, key, on_token=True))
        created.add(token, NODE, partial(token.generate_key, NODE))
        hmac_ms = measure_hmac_ms(token, token.calls.read_back(partial(open_keys, token, seat)))
        created.claim(stamps.LABEL)
        stamps.write(token, enrolment)
    return hmac_ms


def _destroy_all(token: OpenToken) -> int:
    """Destroy the vault's keys and then its stamps, and return the number of objects.

    In this order, nodes still refuse the token after an interruption.
    """
    keys = set(token.vault_keys()) - set(token.private_objects(stamps.LABEL))
    for key in keys:
        token.destroy(key)
    of_workers = stamps.worker_objects(token)
    for handle in of_workers:
        token.destroy(handle)
    return len(keys) + len(of_workers) + stamps.destroy(token)


def _blank_slot(module: Module, label: str) -> int:
    with softhsm_header.locked(module, label):  # A token that awaits its repair exists, too.
        module.reinitialise()
        if slots.tokens(module, label):
            raise TokenExists(label, module.path)
    slot = slots.blank_slot(module)
    if slot is None:
        raise token_missing(module, "(a blank one)")
    return slot


def _init_token(module: Module, label: str, so_pin: Pin, pin: Pin) -> None:
    slots.init_token(module, _blank_slot(module, label), so_pin.reveal(), label)
    # The header gets no copy yet. The token is still blank, and a repetition makes another one.
    with softhsm_header.locked(module, label):
        module.reinitialise()  # SoftHSM gives the new token another slot
        found = slots.tokens(module, label)
        if len(found) != 1:
            raise token_missing(module, label)
        slots.set_user_pin(module, found[0].slot, so_pin.reveal(), pin.reveal())
