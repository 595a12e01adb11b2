"""The SDK's clients for one account: the blocking `Vault`, and `AsyncVault` for asyncio.

`AsyncVault` runs in the caller's event loop. All `Vault`s of a process share one event loop in a
background thread. Each client runs one call at a time (docs/apps/python.md).
"""

from __future__ import annotations

import copy
import dataclasses
import re
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Self, TypeVar

import msgspec

from quorumvault import _arguments
from quorumvault._constants import DEFAULT_TIMEOUT_S
from quorumvault._io import background
from quorumvault._io.account import Account, Pool
from quorumvault._io.transport import Transport
from quorumvault._tracebacks import hides_secrets, methods_hide_secrets
from quorumvault._values import core
from quorumvault._values.nodes import Endpoint
from quorumvault._values.registration import Recovered
from quorumvault.connection import SignedToken, VaultMap
from quorumvault.errors import AlreadyRegistered, Denied, VaultError, extend
from quorumvault.previous import PreviousVault, RetiredVault
from quorumvault_engines._engines import signed_share_check_keys
from quorumvault_engines.api import Bytes32
from quorumvault_engines.encoding import b64u_decode
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import parse_url

if TYPE_CHECKING:
    from collections.abc import Coroutine, Sequence
    from datetime import datetime
    from os import PathLike
    from pathlib import Path
    from uuid import UUID

    from quorumvault._internal import Confirmation
    from quorumvault._io.token import Token
    from quorumvault._values.record import RecordStatus
    from quorumvault._values.registration import Registered
    from quorumvault.state_store import StateStore


T = TypeVar("T")
_OMITTED: Final[Any] = ...


def _listener(given: object, name: str) -> Endpoint:
    """Convert a URL, an Endpoint, or an entry of a connection file to a checked Endpoint."""
    fields = dataclasses.asdict(given) if isinstance(given, Endpoint) else given
    fields = {"url": fields} if isinstance(fields, str) else fields
    try:
        found = msgspec.convert(fields, Endpoint, strict=False, from_attributes=True)
    except msgspec.ValidationError as error:
        raise TypeError(f"{name} must be a URL or have the fields of Endpoint: {error}") from None
    url = re.sub(
        r"(?<!/)/v1(/(vault|record|attempts|registrations)?)?$", "", parse_url(found.url, name)
    )  # the requests add it
    # A message to the core takes neither a subclass of str nor half a character.
    dc = None if found.dc is None else found.dc.encode(errors="replace").decode()
    return dataclasses.replace(found, url=url, dc=dc)


def _signing_key(given: object, name: str) -> bytes:
    if not isinstance(given, str):
        return _arguments.bytes32(given, name)
    try:
        return Bytes32.from_text(given.strip())
    except ValueError:
        raise ValueError(f"{name} must be 43 characters of base64url; copy it again") from None


def _signing_keys(given: object) -> tuple[bytes, ...] | None:
    if given is None:
        return None
    keys = _arguments.several(given, "signing_keys", _signing_key)
    signed_share_check_keys(keys)
    return keys


def _authority(ca_file: object, ca_pem: object) -> Path | str:
    if (ca_file is None) == (ca_pem is None):
        raise TypeError("give the vault's CA certificate as either ca_file or ca_pem")
    if ca_pem is None:
        return _arguments.path(ca_file, "ca_file")
    return _arguments.text(ca_pem, "ca_pem")


def _connect(
    endpoints: Sequence[str | Endpoint],
    *,
    ca_file: str | PathLike[str] | None = None,
    ca_pem: str | None = None,
    cluster_id: UUID | None = None,
    opaque_public_key: bytes | None = None,
    previous: PreviousVault | RetiredVault | None = None,
    timeout_s: float,
    hazmat_identity_ksf: bool,
    nfd_guess: bool = False,
    signing_keys: Sequence[bytes | str] | None = None,
) -> Pool:
    listeners = _arguments.several(endpoints, "endpoints", _listener)
    if not listeners:
        raise ValueError("a vault needs at least one endpoint: `endpoints` is empty")
    cluster_id = None if cluster_id is None else _arguments.uuid(cluster_id, "cluster_id")
    try:
        transport = Transport(listeners, _authority(ca_file, ca_pem), cluster_id)
    except InputError as error:
        raise VaultError(str(error)) from error
    except OSError as error:
        raise VaultError(f"cannot use the authority {ca_file or 'in ca_pem'}: {error}") from error
    public_key = None
    if opaque_public_key is not None:
        public_key = Bytes32(_arguments.bytes32(opaque_public_key, "opaque_public_key"))
    if not isinstance(previous, PreviousVault | RetiredVault | None):
        raise _arguments.wrong_type(previous, "previous", "a PreviousVault or a RetiredVault")
    previous_id = _arguments.uuid(previous.cluster_id, "previous.cluster_id") if previous else None
    if previous is not None and cluster_id in {None, previous_id}:
        raise ValueError(
            "`previous` needs the cluster_id of the current vault, and they must differ"
        )
    previous_pool = None
    if isinstance(previous, PreviousVault):
        names = {each.name for each in dataclasses.fields(previous)} - {"token"}
        previous_pool = _connect(
            **{name: getattr(previous, name) for name in names},
            timeout_s=timeout_s,
            hazmat_identity_ksf=hazmat_identity_ksf,
        )
    return Pool(
        listeners,
        transport,
        cluster_id,
        public_key,
        _arguments.seconds(timeout_s, "timeout_s"),
        _arguments.flag(hazmat_identity_ksf, "hazmat_identity_ksf"),
        _arguments.flag(nfd_guess, "nfd_guess"),
        _signing_keys(signing_keys),
        previous=previous_pool,
        previous_id=previous_id,
    )


def _token_of(previous: PreviousVault | RetiredVault | None) -> Token | None:
    return previous.token if isinstance(previous, PreviousVault) else None


@methods_hide_secrets
class AsyncVault:
    """A client for one account of a vault.

    Every call that contacts the vault can raise `Unavailable`, `Denied`, `Refused`, `Tampered` or
    `RollbackDetected`.

    Args:
        endpoints: the URLs of the nodes. Registering needs at least three data centers. The client
            measures which node is nearest.
        ca_file: the vault's CA certificate, in PEM. No other CA is trusted.
        ca_pem: the text of that certificate, in place of `ca_file`.
        token: the account's bearer token, or a function (plain or async) that returns one. The SDK
            runs the function once per call, and again if a node refuses the token.
        state_file: one file or `StateStore` per account. It saves interrupted calls, the vault's
            identity and the last receipt. With None, these are lost when the process exits, and an
            interrupted `recover` then costs a guess.
        cluster_id: the id of the expected vault. By default, the client remembers the first id that
            it verifies, and refuses any other.
        opaque_public_key: the vault's public key, 32 bytes. By default, the client remembers the
            first key that it verifies, and refuses any other.
        previous: the old vault, from which `recover` moves the key. Also give the new vault's
            `cluster_id`, and use the same state file as before (docs/operate/new-vault.md).
        timeout_s: the time limit of a call, including retries and waiting for an earlier call.
        hazmat_identity_ksf: skip Argon2. Use it only in tests, because an attacker with the data of
            three data centers could then guess the password offline.
        nfd_guess: retry a wrong password in the Unicode form NFD, which costs a second guess. Only
            a vault that had clients of version 0.1.0 needs this retry
            (docs/reference/older-releases.md).
        signing_keys: the public keys of the five seats, seat 1 first, as bytes or as the text of
            the connection file. Without them, whoever has the vault's TLS keys can pose as the
            vault during a registration, and then guess that password offline.

    Raises:
        VaultError: `ca_file` or `ca_pem` cannot be used.

    """

    def __init__(
        self,
        endpoints: Sequence[str | Endpoint],
        *,
        ca_file: str | PathLike[str] | None = None,
        ca_pem: str | None = None,
        token: Token,
        state_file: str | PathLike[str] | StateStore | None,
        cluster_id: UUID | None = None,
        opaque_public_key: bytes | None = None,
        previous: PreviousVault | RetiredVault | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        hazmat_identity_ksf: bool = False,
        nfd_guess: bool = False,
        signing_keys: Sequence[bytes | str] | None = None,
    ) -> None:
        connect = partial(_connect, timeout_s=timeout_s, hazmat_identity_ksf=hazmat_identity_ksf)
        pool = connect(
            endpoints,
            ca_file=ca_file,
            ca_pem=ca_pem,
            cluster_id=cluster_id,
            opaque_public_key=opaque_public_key,
            previous=previous,
            nfd_guess=nfd_guess,
            signing_keys=signing_keys,
        )
        self._account = Account(pool, token, state_file, _token_of(previous))
        self._connect = connect
        self._file = token.file if isinstance(token, SignedToken) else None
        self._has_ranges = bool(self._file and self._file.map and self._file.map.has_ranges)
        self._pools = {self._file: pool}
        """The connection pool for each range of accounts that was used.

        The clients from `for_account` share these pools.
        """
        self._owns_pools = True

    @classmethod
    def from_connection(
        cls,
        path: str | PathLike[str],
        account: str | None = None,
        *,
        token: Token | None = None,
        previous_token: Token | None = None,
        state_file: str | PathLike[str] | StateStore | None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        hazmat_identity_ksf: bool = False,
    ) -> Self:
        """Create a client with the addresses and pins of a connection file.

        Args:
            path: the connection file.
            account: the account's name. With `token`, only a file with ranges needs it. A token
                that does not have this name can neither delete nor replace a key.
            token: as for the constructor. Without it, the file's tenant key signs the tokens for
                `account`, which is only for servers and demos.
            previous_token: the account's token for the previous vault, if the file names one.
            state_file: as for the constructor.
            timeout_s: as for the constructor.
            hazmat_identity_ksf: as for the constructor.

        Raises:
            VaultError: the file, or a file named in it, cannot be used.

        """
        vaults = VaultMap(path)
        client = cls(
            **vaults.client(account, token, previous_token),
            state_file=state_file,
            timeout_s=timeout_s,
            hazmat_identity_ksf=hazmat_identity_ksf,
        )
        client._has_ranges = vaults.has_ranges
        return client

    def for_account(
        self,
        account: str | None = None,
        *,
        token: Token | None = None,
        previous_token: Token | None = None,
        state_file: str | PathLike[str] | StateStore | None,
    ) -> Self:
        """Return a client for another account. It shares the connections and needs no closing.

        Give `account` if this client signs its tokens with a connection file's tenant key.
        Otherwise give `token`, and also `previous_token` if there is a previous vault.
        """
        file = self._file
        if account is not None and token is None and file is not None:
            file = file.map.load(account) if file.map else file
            previous = file.previous_for(account)
            token, previous_token = SignedToken(file, account), _token_of(previous)
            if file not in self._pools:
                pool = self._connect(**file.arguments, previous=previous)
                self._pools.setdefault(file, pool)  # another thread may have been faster
        elif account is not None or token is None:
            raise ValueError("give a token, or the name of an account of a connection file")
        elif self._has_ranges:
            remedy = "give the account's name, not a token" if file else "open it for each account"
            raise ValueError(f"the connection file has ranges: {remedy}")
        other: Self = copy.copy(self)
        other._account = Account(self._pools[file], token, state_file, previous_token)
        other._owns_pools = False
        return other

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections. The state file is not deleted."""
        if self._owns_pools:
            for pool in list(self._pools.values()):
                for each in filter(None, (pool, pool.previous)):
                    await each.transport.close()

    async def register(
        self,
        password: str | bytes,
        backup_key: bytes | None = None,
        *,
        replace: bool = False,
        if_absent: bool = False,
        allow_weak_password: bool = False,
    ) -> Registered[bytes]:
        """Store a backup key under a password.

        If the account has a key, the call succeeds only if `backup_key` is that key, and it was
        registered or recovered with this state. The old password then works until the new one is
        active.

        Args:
            password: text is normalised according to RFC 8265, and bytes are used as they are.
            backup_key: 1 to 995 bytes; by default 32 random bytes.
            replace: destroy whichever key the account has, so that its backups become unreadable.
                Ask the user first. To keep the key, use `change_password`.
            if_absent: succeed only if the account has no key, not even the same one. The slower of
                two devices that register at the same time then gets `AlreadyRegistered` too.
            allow_weak_password: skip the check for a weak password, for example to store a key
                again under the password that it had.

        Raises:
            WeakPassword: ask the user for another password; nothing was sent.
            AlreadyRegistered: replacing the active key is not allowed; nothing was changed.
            Unfinished: the state file has an interrupted registration.
            Conflict, Superseded: another device changed the record first, so this key is not
                active.
            Unavailable: the call did not finish in time; continue with `resume_registration`.

        """
        typed = core.typed_password(password)
        key = None if backup_key is None else _arguments.binary(backup_key, "backup_key")
        replace = _arguments.flag(replace, "replace")
        if _arguments.flag(if_absent, "if_absent") and replace:
            raise ValueError("replace and if_absent exclude each other; give one of them")
        operation = {
            "type": "register",
            "password": typed,
            "backup_key": core.encode_binary(key),
            "replace": "any" if replace else "nothing" if if_absent else "same",
            "allow_weak_password": _arguments.flag(allow_weak_password, "allow_weak_password"),
        }
        try:
            return core.registered_of(await self._account.call(operation))
        except AlreadyRegistered as error:
            error.args = AlreadyRegistered(error.registration_id, if_absent=if_absent).args
            raise

    async def change_password(
        self, old: str | bytes, new: str | bytes, *, allow_weak_password: bool = False
    ) -> Registered[bytes]:
        """Change the password, and keep the backup key. A wrong `old` password costs a guess.

        Exactly one of the two passwords works at any moment. The call can raise the errors of
        `recover` and `register`. Without `allow_weak_password`, it refuses a weak `new` password
        before it spends a guess.
        """
        operation = {
            "type": "change-password",
            "password": core.typed_password(old),
            "new_password": core.typed_password(new),
            "allow_weak_password": _arguments.flag(allow_weak_password, "allow_weak_password"),
        }
        return core.registered_of(await self._account.call(operation))

    async def resume_registration(self) -> Registered | None:
        """Finish an interrupted registration, or return None if there is none.

        The result does not contain the key; call `recover` to get it. The errors are those of
        `register`.
        """
        outcome = await self._account.call({"type": "resume-registration"})
        return core.registered_of(outcome) if outcome["type"] == "registered" else None

    async def abandon_registration(self) -> bool:
        """Discard an interrupted registration, and return whether there was one.

        This needs no network, and undoes nothing: the new password may be valid already, or become
        so when a delayed request arrives. `status` reports that in `abandoned_is_active`.
        """
        return bool((await self._account.call({"type": "abandon-registration"}))["existed"])

    async def recover(self, password: str | bytes) -> bytes:
        """Return the backup key. A wrong password costs a guess; the right one resets the count.

        A call that finishes an interrupted one can leave newer guesses counted, and logs a warning.

        A wrong password that has two Unicode forms may cost two guesses. The second form is tried
        only if at least three guesses remain (docs/apps/sdks.md).

        Raises:
            WrongPassword, SignInRequired, LastGuesses, DeviceError.
            Exhausted, Locked, NotRegistered: no guess is possible.
            Superseded: ask for the password again, and never repeat the call unasked.
            Unavailable: `charged` tells whether a guess was counted. Repeating the call with the
                same password costs no second guess. Without a state file, this holds only within
                the same process.

        """
        return (await self.recover_with_id(password)).backup_key

    async def recover_with_id(self, password: str | bytes) -> Recovered:
        """Recover the key as `recover` does, and also return the id of its registration.

        A device keeps that id for `delete`, so that it never deletes the key of another device.
        """
        operation = {"type": "recover", "password": core.typed_password(password)}
        found = await self._account.call(operation)
        return Recovered(b64u_decode(found["registration_id"]), b64u_decode(found["backup_key"]))

    async def status(self, *, timeout_s: float | None = None) -> RecordStatus:
        """Return the state of the key and the number of guesses left. This costs no guess.

        `timeout_s` overrides the client's time limit for this call.
        """
        timeout_s = None if timeout_s is None else _arguments.seconds(timeout_s, "timeout_s")
        outcome = await self._account.call({"type": "status"}, timeout_s, read_only=True)
        return core.status_of(outcome)

    async def delete(self, *, only: bytes | None = _OMITTED, final: bool = _OMITTED) -> None:
        """Delete the account's key. The tenant's backend can undo that for a week.

        Args:
            only: delete the key only if its registration has this 32-byte id. A final deletion
                also succeeds if the account has no key, and then erases any key that is hidden.
                None deletes any key, but is refused if you also give `final`.
            final: erase the key at once, and also a key that was deleted earlier, so that nobody
                can bring it back. Use this if the password or the key has leaked.

        Raises:
            Conflict: the record has another registration, or changed during the call.

        """
        if only is None and final is not _OMITTED:
            raise TypeError(
                "only is None: give the registration's id. To delete any key, even that of another"
                " device, leave `only` out"
            )
        only = None if only is None or only is _OMITTED else _arguments.bytes32(only, "only")
        operation = {
            "type": "delete",
            "only": core.encode_binary(only),
            "final": final is not _OMITTED and _arguments.flag(final, "final"),
        }
        await self._account.call(operation)

    async def undo_deletion(self, *, since: datetime | None = None) -> RecordStatus:
        """Bring the deleted key back with the guesses that it had, and return the new status.

        Only the tenant's backend may do this, until the status's `undo_until`. You can repeat the
        call (docs/apps/undo.md).

        Args:
            since: leave the key hidden if it was deleted before this time, which needs a zone. The
                result then has the state "none".

        Raises:
            Denied: the token may not undo, or the nodes are older than 0.11.0.
            Conflict: the account has a newer key, or its key was never deleted.
            NotRegistered: the key is gone, or the account has never had one.

        """
        start = None if since is None else _arguments.moment(since, "since")
        try:
            outcome = await self._account.call({"type": "undo", "since": start}, read_only=True)
        except Denied as error:
            extend(error, core.UNDO_NEEDS)
            raise
        return core.undone_of(outcome)

    async def remove_state(self, *, force: bool = False) -> None:
        """Remove the account's state from this device, for example when the user signs out.

        The key stays in the vault, which this call does not contact. A damaged state is removed,
        and so is that of another account or vault. The device then counts as a new one.

        Args:
            force: also remove a state that is unfinished, too new or unreadable at the moment.

        Raises:
            Unfinished: the state has an interrupted guess or registration, which may be the only
                way to the key.
            StateFileError: the state is in use, too new or inaccessible.

        """
        await self._account.call({"type": "remove-state", "force": _arguments.flag(force, "force")})


def _with_async_docs(twin: type[T]) -> type[T]:
    """Copy the docstrings of `AsyncVault` to the blocking class, so that `help()` shows them."""
    twin.__doc__ = str(AsyncVault.__doc__).replace("\n\n", f"\n\n    {twin.__doc__}\n", 1)
    for name, method in vars(twin).items():
        if not name.startswith("_"):
            getattr(method, "__func__", method).__doc__ = getattr(AsyncVault, name).__doc__
    return twin


@methods_hide_secrets
@_with_async_docs
class Vault:
    """Each call of this client blocks until it has ended. For asyncio, use `AsyncVault`.

    You may use the client from several threads, and after a fork. Close it, or use `with`.
    """

    def __init__(
        self,
        endpoints: Sequence[str | Endpoint],
        *,
        ca_file: str | PathLike[str] | None = None,
        ca_pem: str | None = None,
        token: Token,
        state_file: str | PathLike[str] | StateStore | None,
        cluster_id: UUID | None = None,
        opaque_public_key: bytes | None = None,
        previous: PreviousVault | RetiredVault | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        hazmat_identity_ksf: bool = False,
        nfd_guess: bool = False,
        signing_keys: Sequence[bytes | str] | None = None,
    ) -> None:
        self._vault = AsyncVault(
            endpoints,
            ca_file=ca_file,
            ca_pem=ca_pem,
            token=token,
            state_file=state_file,
            cluster_id=cluster_id,
            opaque_public_key=opaque_public_key,
            previous=previous,
            nfd_guess=nfd_guess,
            signing_keys=signing_keys,
            timeout_s=timeout_s,
            hazmat_identity_ksf=hazmat_identity_ksf,
        )

    @classmethod
    def from_connection(
        cls,
        path: str | PathLike[str],
        account: str | None = None,
        *,
        token: Token | None = None,
        previous_token: Token | None = None,
        state_file: str | PathLike[str] | StateStore | None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        hazmat_identity_ksf: bool = False,
    ) -> Self:
        """See `AsyncVault.from_connection`."""
        vaults = VaultMap(path)
        client = cls(
            **vaults.client(account, token, previous_token),
            state_file=state_file,
            timeout_s=timeout_s,
            hazmat_identity_ksf=hazmat_identity_ksf,
        )
        client._vault._has_ranges = vaults.has_ranges  # noqa: SLF001 - its twin
        return client

    def for_account(
        self,
        account: str | None = None,
        *,
        token: Token | None = None,
        previous_token: Token | None = None,
        state_file: str | PathLike[str] | StateStore | None,
    ) -> Self:
        """See `AsyncVault.for_account`."""
        other: Self = copy.copy(self)
        other._vault = self._vault.for_account(
            account, token=token, previous_token=previous_token, state_file=state_file
        )
        return other

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """See `AsyncVault.close`."""
        background.run_close(self._vault.close)

    def register(
        self,
        password: str | bytes,
        backup_key: bytes | None = None,
        *,
        replace: bool = False,
        if_absent: bool = False,
        allow_weak_password: bool = False,
    ) -> Registered[bytes]:
        """See `AsyncVault.register`."""
        return self._run(
            self._vault.register(
                password,
                backup_key,
                replace=replace,
                if_absent=if_absent,
                allow_weak_password=allow_weak_password,
            )
        )

    def change_password(
        self, old: str | bytes, new: str | bytes, *, allow_weak_password: bool = False
    ) -> Registered[bytes]:
        """See `AsyncVault.change_password`."""
        return self._run(
            self._vault.change_password(old, new, allow_weak_password=allow_weak_password)
        )

    def resume_registration(self) -> Registered | None:
        """See `AsyncVault.resume_registration`."""
        return self._run(self._vault.resume_registration())

    def abandon_registration(self) -> bool:
        """See `AsyncVault.abandon_registration`."""
        return self._run(self._vault.abandon_registration())

    def recover(self, password: str | bytes) -> bytes:
        """See `AsyncVault.recover`."""
        return self._run(self._vault.recover(password))

    def recover_with_id(self, password: str | bytes) -> Recovered:
        """See `AsyncVault.recover_with_id`."""
        return self._run(self._vault.recover_with_id(password))

    def status(self, *, timeout_s: float | None = None) -> RecordStatus:
        """See `AsyncVault.status`."""
        timeout_s = None if timeout_s is None else _arguments.seconds(timeout_s, "timeout_s")
        return self._run(self._vault.status(timeout_s=timeout_s), timeout_s)

    def delete(self, *, only: bytes | None = _OMITTED, final: bool = _OMITTED) -> None:
        """See `AsyncVault.delete`."""
        self._run(self._vault.delete(only=only, final=final))

    def undo_deletion(self, *, since: datetime | None = None) -> RecordStatus:
        """See `AsyncVault.undo_deletion`."""
        return self._run(self._vault.undo_deletion(since=since))

    def remove_state(self, *, force: bool = False) -> None:
        """See `AsyncVault.remove_state`."""
        self._run(self._vault.remove_state(force=force))

    @hides_secrets
    def _confirmed_status(
        self, confirmation: Confirmation, timeout_s: float | None = None
    ) -> RecordStatus | None:
        """Return the account's status, and ask a second data center to confirm it.

        Return None if this object is an app's test double that has skipped `Vault.__init__`. The
        method does not call `status`, whose result a subclass may cache.
        """
        twin = getattr(self, "_vault", None)
        if not isinstance(twin, AsyncVault):
            return None
        operation = {"type": "confirmed-status", **dataclasses.asdict(confirmation)}
        outcome = self._run(twin._account.call(operation, timeout_s, read_only=True), timeout_s)  # noqa: SLF001 - its twin
        confirmation.was_missed = outcome["was_missed"]
        return core.status_of(outcome["status"])

    def _run(self, call: Coroutine[object, object, T], timeout_s: float | None = None) -> T:
        return background.run(call, timeout_s or self._vault._account.pool.timeout_s)  # noqa: SLF001 - its twin
