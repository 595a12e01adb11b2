"""Opens a vault for `record` and `backup`, from a connection file, from --endpoint, or both."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import resource
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeAlias

import typer

from quorumvault_cli.claims import claims_of, has_name, name_in
from quorumvault_cli.terminal import say
from quorumvault_cli.token_command import CommandTokens, TokenCommand
from quorumvault_engines.inputs.files import read_bytes, read_token
from quorumvault_engines.inputs.values import parse_url

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from quorumvault import Endpoint
    from quorumvault._io.token import Token
    from quorumvault.connection import ClientArguments, VaultArguments
    from quorumvault.vault import Vault
    from quorumvault_cli.options import VaultOptions

    TokenSource: TypeAlias = Path | Callable[[], str]

_CHANGING_CLAIMS: Final = frozenset(
    {"iat", "nbf", "exp", "jti", "auth_time", "sid", "nonce", "at_hash", "scope", "scp"}
)


@dataclass(frozen=True)
class VaultAccess:
    """Opens the vault for one account, with a given state file."""

    default_state: Path
    arguments: ClientArguments = field(repr=False)
    timeout_s: float
    previous_state: Path | None = None

    @property
    def has_default_state(self) -> bool:
        """Whether an earlier command has left a default state file for this account."""
        return any(map(os.path.exists, filter(None, (self.default_state, self.previous_state))))

    def open_vault(self, state: Path | None) -> Vault:
        """Return a client that uses this state file.

        If the default state file does not exist yet, the account's state file for the previous
        vault of a succession is renamed to it.
        """
        from quorumvault.vault import Vault

        if self.previous_state and state == self.default_state and not self.default_state.exists():
            with contextlib.suppress(OSError):  # there is none, or the SDK reports the folder
                self.previous_state.rename(self.default_state)
        return Vault(**self.arguments, state_file=state, timeout_s=self.timeout_s)


def disable_core_dumps() -> None:
    """Keep this process's password and key off the disk when it crashes (I11)."""
    # If the limit cannot be lowered, it is already low.
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def vault_access(
    options: VaultOptions, tokens: Callable[[], str] | None = None, *, nfd_guess: bool = False
) -> VaultAccess:
    """Work out from a command's options how to reach the vault.

    The options may give a connection file, endpoints, or both. With both, the endpoints replace
    those in the file. `tokens` takes the place of `--token-command`, for a token command that was
    saved earlier. `nfd_guess` applies only if there is no connection file. A backup profile needs
    it, because release 0.1.0 may have created the profile.

    Raises:
        typer.BadParameter: the options give neither a connection file nor endpoints.
        InputError, VaultError: a file cannot be used, or the token command fails.

    """
    check_one_token(options)
    if options.token_command is not None:
        tokens = CommandTokens(TokenCommand.here(options.token_command), options.timeout)
    source = tokens or options.token_file
    if options.connection_file is not None:
        if options.account and tokens is None and not (options.endpoint and source):
            access = _by_connection(options, options.connection_file, options.account)
        elif source is not None:
            access = _by_tokens(options, options.connection_file, source)
        else:
            raise typer.BadParameter(
                "--connection needs one of --account, --token-file and --token-command"
            )
        listed = access.arguments["endpoints"]
        endpoints = _endpoints(options.endpoint, listed) if options.endpoint else listed
        return replace(access, arguments={**access.arguments, "endpoints": endpoints})
    if not options.endpoint:
        raise typer.BadParameter(
            "where is the vault? Give --connection FILE (or $QUORUMVAULT_CONNECTION) with"
            " --account, or --endpoint, --ca and --token-file"
        )
    if options.ca is None or source is None:
        raise typer.BadParameter(
            "--endpoint needs --connection, or --ca and either --token-file or --token-command"
        )
    access = _by_endpoints(options, options.endpoint, options.ca, source)
    return replace(access, arguments={**access.arguments, "nfd_guess": nfd_guess})


def _endpoints(urls: list[str], listed: Sequence[Endpoint] = ()) -> list[Endpoint]:
    """Return the endpoints for the URLs of `--endpoint`.

    A URL that is among `listed` keeps its node id and seat. For any other URL, they are learnt from
    the node's certificate.
    """
    from quorumvault import Endpoint

    known = {each.url: each for each in listed}
    parsed = (parse_url(each, f"--endpoint {each!r}") for each in urls)
    return [known.get(url, Endpoint(url)) for url in parsed]


def check_one_token(options: VaultOptions) -> None:
    """Refuse options that give both --token-file and --token-command."""
    if options.token_command is not None and options.token_file is not None:
        raise typer.BadParameter(
            "--token-file and --token-command exclude each other; give only one"
        )


def report_unused_pins(options: VaultOptions, saved_connection: str | None = None) -> None:
    """Warn if the command ignores a connection file or the option `--ca`."""
    displaced = saved_connection or os.environ.get("QUORUMVAULT_CONNECTION")
    if displaced and options.endpoint and not options.connection_file:
        say(
            "Warning: with --endpoint, the connection file of the profile or the environment is"
            " not used, so the vault's id, public key and signing keys are not checked against it."
            " To check them, give --connection too."
        )
    elif options.ca and (options.connection_file or saved_connection):
        say("Warning: --ca is ignored, because the connection file names the CA.")


def _by_connection(options: VaultOptions, path: Path, account: str) -> VaultAccess:
    from quorumvault import connection

    try:
        loaded = connection.load(path, account)
    except connection.NoTenantKeyError as error:
        if options.token_file is not None:
            return _by_tokens(options, path, options.token_file)
        advice = f"{error} with --token-file or --token-command"
        raise connection.ConnectionFileError(advice) from error
    old, old_state = loaded.previous, None
    if isinstance(old, connection.ConnectionFile):
        old_state = _default_state(_authority(old.arguments), old.issuer, account)
    state = _default_state(_authority(loaded.arguments), loaded.issuer, account)
    return VaultAccess(state, loaded.client(account), options.timeout, old_state)


def _by_tokens(options: VaultOptions, path: Path, source: TokenSource) -> VaultAccess:
    """Set up access with a connection file and a token that somebody else has signed."""
    from quorumvault import connection

    vaults = connection.VaultMap(path)
    token, claims = _token(source, "--token-file")
    if options.account and not has_name(claims, options.account):
        raise typer.BadParameter(f"the token is not that of the account {options.account}")
    account = options.account or name_in(claims.get("sub"))
    if account is None and vaults.has_ranges:
        raise typer.BadParameter(f"{path} has ranges, and the token has no sub: give --account too")
    old, old_token, old_state = vaults.vaults(account or "").previous, None, None
    if isinstance(old, connection.Located):
        if options.previous_token_file is None:
            raise typer.BadParameter(f"{path} names two vaults: give --previous-token-file too")
        old_token, old_claims = _token(options.previous_token_file, "--previous-token-file")
        old_state = _state_of_token(_authority(old.arguments()), old_claims, options.account)
    arguments = vaults.client(account, token, old_token)
    if not options.account:
        arguments["token"] = token  # There is no name that a token could contradict.
    state = _state_of_token(_authority(arguments), claims, options.account)
    return VaultAccess(state, arguments, options.timeout, old_state)


def _by_endpoints(
    options: VaultOptions, urls: list[str], ca: Path, source: TokenSource
) -> VaultAccess:
    from quorumvault._io.token import NamedToken
    from quorumvault.connection import check_authority

    if options.previous_token_file is not None:
        raise typer.BadParameter("--previous-token-file needs --connection")
    endpoints = _endpoints(urls)
    check_authority(ca, "--ca")
    token, claims = _token(source, "--token-file")
    arguments: ClientArguments = {
        "endpoints": endpoints,
        "ca_file": ca,
        "ca_pem": None,
        "token": NamedToken(token, options.account) if options.account else token,
        "previous": None,
    }
    return VaultAccess(_state_of_token(ca, claims, options.account), arguments, options.timeout)


def _authority(arguments: VaultArguments) -> Path | bytes:
    """Return the path of the CA's certificate file, or the certificate itself if it is inline."""
    return arguments["ca_file"] or (arguments["ca_pem"] or "").encode()


def _token(source: TokenSource, option: str) -> tuple[Token, dict[str, object]]:
    """Return the token or token function for the SDK, and the token's claims.

    If `source` is a file, errors refer to it as `option`.
    """
    if isinstance(source, Path):
        token = read_token(source, option)
        return token, _claims(token, option)
    return source, _claims(source(), "the output of --token-command")


def _claims(token: str, option: str) -> dict[str, object]:
    """Return the token's unverified claims, which are needed to find the account's state file."""
    claims = claims_of(token)
    if claims is None or not isinstance(claims.get("iss"), str):
        raise typer.BadParameter(f"{option} does not hold a JWT with iss")
    return claims


def _state_of_token(ca: Path | bytes, claims: dict[str, object], account: str | None) -> Path:
    """Return the path of the default state file for a token's account.

    `account` is considered too, because the tenant may name its accounts in another claim than
    `sub`.
    """
    issuer = str(claims["iss"])
    lasting = {name: value for name, value in claims.items() if name not in _CHANGING_CLAIMS}
    subject = name_in(claims.get("sub")) or json.dumps(lasting, sort_keys=True)
    by_token = _default_state(ca, issuer, subject)
    if account and has_name(claims, account):
        by_name = _default_state(ca, issuer, account)
        if by_name.exists() or not by_token.exists():
            return by_name
    return by_token


def _default_state(ca: Path | bytes, issuer: str, account: str) -> Path:
    """One file for each vault and account, with a name that reveals neither."""
    from cluster.transport.certificates import authority_number, is_own_authority, origin
    from quorumvault_engines.inputs.keys import parse_certificates

    base = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state")

    def named(authority: str) -> Path:
        name = hashlib.sha256(json.dumps([authority, issuer, account]).encode()).hexdigest()[:32]
        return base / "quorumvault" / f"{name}.json"

    # Neither a rotation nor the added root of an external authority may change the name.
    data = read_bytes(ca, "CA certificate") if isinstance(ca, Path) else ca
    trusted = parse_certificates(data, "the CA certificate")
    newest = max(trusted, key=lambda each: (authority_number(each), is_own_authority(each)))
    by_origin = named(origin(newest))
    by_file = named(hashlib.sha256(data).hexdigest())
    if authority_number(newest) > 1 or (len(trusted) > 1 and not by_file.exists()):
        return by_origin
    return by_file
