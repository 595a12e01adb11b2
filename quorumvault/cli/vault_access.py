"""How `record` and `backup` reach a vault: by a connection file, or by endpoints and a token."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import json
import os
import resource
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, TypeAlias

import msgspec
import typer

from quorumvault.cli.token_command import CommandTokens, TokenCommand
from quorumvault_engines.inputs.files import read_bytes, read_token
from quorumvault_engines.inputs.values import parse_url

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault._io.token import Token
    from quorumvault.cli.options import VaultOptions
    from quorumvault.connection import ClientArguments, VaultArguments
    from quorumvault.vault import Vault

    TokenSource: TypeAlias = Path | Callable[[], str]


@dataclass(frozen=True)
class VaultAccess:
    """Opens the vault for one account, with a given state file."""

    default_state: Path
    arguments: ClientArguments = field(repr=False)
    timeout_s: float
    previous_state: Path | None = None

    def open_vault(self, state: Path) -> Vault:
        """The client; the default state file continues that of the previous vault."""
        from quorumvault.vault import Vault

        if self.previous_state and state == self.default_state and not state.exists():
            with contextlib.suppress(OSError):  # there is none, or the SDK reports the folder
                self.previous_state.rename(state)
        return Vault(**self.arguments, state_file=state, timeout_s=self.timeout_s)


def disable_core_dumps() -> None:
    """Keep this process's password and key off the disk when it crashes (I11)."""
    # If the limit cannot be lowered, it is already low.
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def vault_access(options: VaultOptions, tokens: Callable[[], str] | None = None) -> VaultAccess:
    """Use the connection file, or the endpoints, of a command's options.

    `tokens` takes the place of `--token-command`, for a command that was saved earlier.

    Raises:
        typer.BadParameter: the options have neither.
        InputError, VaultError: a file cannot be used, or the token command fails.

    """
    check_one_token(options)
    if options.token_command is not None:
        tokens = CommandTokens(TokenCommand.here(options.token_command), options.timeout)
    source = tokens or options.token_file
    if options.endpoint:
        if options.ca is None or source is None:
            raise typer.BadParameter(
                "--endpoint needs --ca, and either --token-file or --token-command"
            )
        return _by_endpoints(options, options.endpoint, options.ca, source)
    if options.connection_file is None:
        raise typer.BadParameter(
            "where is the vault? Give --connection FILE (or $QUORUMVAULT_CONNECTION) with"
            " --account, or --endpoint, --ca and --token-file"
        )
    if options.account and tokens is None:
        return _by_connection(options, options.connection_file, options.account)
    if source is None:
        raise typer.BadParameter(
            "--connection needs one of --account, --token-file and --token-command"
        )
    return _by_tokens(options, options.connection_file, source)


def check_one_token(options: VaultOptions) -> None:
    """Refuse two sources of the token."""
    if options.token_command is not None and options.token_file is not None:
        raise typer.BadParameter(
            "--token-file and --token-command exclude each other; give only one"
        )


def _by_connection(options: VaultOptions, path: Path, account: str) -> VaultAccess:
    from quorumvault import connection

    try:
        loaded = connection.load(path, account)
    except connection.NoTenantKeyError as error:
        advice = f"{error} with --token-file or --token-command, in place of --account"
        raise connection.ConnectionFileError(advice) from error
    old, old_state = loaded.previous, None
    if isinstance(old, connection.ConnectionFile):
        old_state = _default_state(_authority(old.arguments), old.issuer, account)
    state = _default_state(_authority(loaded.arguments), loaded.issuer, account)
    return VaultAccess(state, loaded.client(account), options.timeout, old_state)


def _by_tokens(options: VaultOptions, path: Path, source: TokenSource) -> VaultAccess:
    """By a connection file whose tenant key this user does not have."""
    from quorumvault import connection

    vaults = connection.VaultMap(path)
    token, claims = _token(source, "--token-file")
    if options.account not in {None, "", claims.sub}:
        raise typer.BadParameter(f"the token is not that of the account {options.account}")
    old, old_token, old_state = vaults.vaults(claims.sub).previous, None, None
    if isinstance(old, connection.Located):
        if options.previous_token_file is None:
            raise typer.BadParameter(f"{path} names two vaults: give --previous-token-file too")
        old_token, old_state = _token_and_state(
            _authority(old.arguments()), options.previous_token_file, "--previous-token-file"
        )
    arguments = vaults.client(claims.sub, token, old_token)
    state = _default_state(_authority(arguments), claims.iss, claims.sub)
    return VaultAccess(state, arguments, options.timeout, old_state)


def _by_endpoints(
    options: VaultOptions, urls: list[str], ca: Path, source: TokenSource
) -> VaultAccess:
    from quorumvault import Endpoint
    from quorumvault.connection import check_authority

    if options.previous_token_file is not None:
        raise typer.BadParameter("--previous-token-file needs --connection, not --endpoint")
    endpoints = [Endpoint(parse_url(each, f"--endpoint {each!r}")) for each in urls]
    check_authority(ca, "--ca")
    token, state = _token_and_state(ca, source, "--token-file")
    arguments: ClientArguments = {
        "endpoints": endpoints,
        "ca_file": ca,
        "ca_pem": None,
        "token": token,
        "previous": None,
    }
    return VaultAccess(state, arguments, options.timeout)


def _authority(arguments: VaultArguments) -> Path | bytes:
    """The file of the authority, or the content that such a file would have."""
    return arguments["ca_file"] or (arguments["ca_pem"] or "").encode()


def _token_and_state(ca: Path | bytes, source: TokenSource, option: str) -> tuple[Token, Path]:
    token, claims = _token(source, option)
    return token, _default_state(ca, claims.iss, claims.sub)


def _token(source: TokenSource, option: str) -> tuple[Token, _Claims]:
    """The token for the SDK and its claims; `option` names the source if that is a file."""
    if isinstance(source, Path):
        token = read_token(source, option)
        return token, _claims(token, option)
    return source, _claims(source(), "the output of --token-command")


class _Claims(msgspec.Struct):
    iss: str
    sub: str


def _claims(token: str, option: str) -> _Claims:
    """Issuer and subject, to find the state file; only the vault verifies the token."""
    parts = token.split(".")
    try:
        payload = base64.urlsafe_b64decode(parts[1] + "=" * (-len(parts[1]) % 4))
        return msgspec.json.decode(payload, type=_Claims)
    except (IndexError, ValueError, RecursionError) as error:
        raise typer.BadParameter(f"{option} does not hold a JWT with iss and sub") from error


def _default_state(ca: Path | bytes, issuer: str, account: str) -> Path:
    """One file for each vault and account, with a name that reveals neither."""
    from cluster.transport.certificates import generation, is_own_authority, origin
    from quorumvault_engines.inputs.keys import parse_certificates

    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")

    def named(authority: str) -> Path:
        name = hashlib.sha256(json.dumps([authority, issuer, account]).encode()).hexdigest()[:32]
        return base / "quorumvault" / f"{name}.json"

    # Neither a rotation nor the added root of an external authority may change the name.
    data = read_bytes(ca, "CA certificate") if isinstance(ca, Path) else ca
    trusted = parse_certificates(data, "the CA certificate")
    newest = max(trusted, key=lambda each: (generation(each), is_own_authority(each)))
    by_origin = named(origin(newest))
    by_file = named(hashlib.sha256(data).hexdigest())
    if generation(newest) > 1 or (len(trusted) > 1 and not by_file.exists()):
        return by_origin
    return by_file
