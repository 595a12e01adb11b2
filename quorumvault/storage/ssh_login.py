"""The built-in login, with paramiko, for the cases in which OpenSSH's `ssh` cannot be used.

It knows the URL, the storage options, a plain configuration and `known_hosts` files.
"""

from __future__ import annotations

import base64
import contextlib
import copy
import getpass
import io
import os
import re
import socket
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import paramiko  # type: ignore[import-untyped]
from cryptography.exceptions import InvalidTag, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from quorumvault.storage import ssh_config, ssh_errors, ssh_host_keys
from quorumvault.storage.errors import StorageDenied
from quorumvault.storage.ssh_proxy import Proxy
from quorumvault_engines.inputs.values import is_loopback

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterator

    from quorumvault.storage.urls import StorageUrl

USER_FILES: Final = ("~/.ssh/known_hosts", "~/.ssh/known_hosts2")
SYSTEM_FILES: Final = ("/etc/ssh/ssh_known_hosts", "/etc/ssh/ssh_known_hosts2")
_BAD_KEY: Final = (ValueError, TypeError, InvalidTag, UnsupportedAlgorithm)
_UNUSABLE: Final = (*_BAD_KEY, OSError, paramiko.SSHException)


class Login:
    """One login, which also provides paramiko's `transport_factory` and `auth_strategy`.

    `advice` is appended to errors about features that need the `ssh` program, and says how to get
    it. `call_s` is the time for which the connection may accept no bytes.
    """

    def __init__(
        self, location: StorageUrl, host: str, options: dict[str, Any], advice: str, call_s: float
    ) -> None:
        self._call_s = call_s
        self._location, self._options, self._advice = location, dict(options), advice
        files = ssh_config.config_files(self._options.pop("ssh_config", None))
        self._settings = ssh_config.look_up(host, files, advice)
        self._host_in_url, self._host = host, self._word("hostname") or host
        self._principal = (self._word("hostkeyalias") or self._host).lower()
        self._port = int(options.get("port") or self._word("port") or 22)
        self._user = options.get("username") or self._word("user") or getpass.getuser()
        self._name = ssh_host_keys.known_name(self._host, self._port, self._word("hostkeyalias"))
        of_user = self._paths("userknownhostsfile", USER_FILES)
        files = of_user + self._paths("globalknownhostsfile", SYSTEM_FILES)
        self._is_strict = self._word("stricthostkeychecking") == "yes" or not of_user
        self._remembers = not self._is_strict and bool({*of_user} - {os.devnull})
        self._known = ssh_host_keys.entries(files, self._name)
        self._without_port = []  # such an entry can confirm a key, but not refute it
        if all(each.marker == "revoked" for each in self._known):
            self._without_port = ssh_host_keys.entries(files, self._principal)
            own = [ssh_host_keys.own_file()] * self._remembers
            self._known += ssh_host_keys.entries(own, self._name)
        self._findings: list[str] = []

    def open(self, client: paramiko.SSHClient) -> paramiko.SFTPClient:
        """Log in; raises StorageError, or an error of the connection."""
        url = self._location.safe_url
        account = {"username": self._user, "port": self._port}
        hooks = {"auth_strategy": self, "transport_factory": self._transport}
        if proxy := self._proxy():
            self._options["sock"] = proxy
        ftp = None
        try:
            client.connect(self._host, **self._options | account | hooks)
            # Without TCP_NODELAY, each piece of a file waits for the server's delayed ACK.
            with contextlib.suppress(AttributeError, OSError):  # the option `sock` may not be TCP
                client.get_transport().sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            ftp = _start_sftp(client.get_transport(), url)
        except paramiko.ssh_exception.IncompatiblePeer as error:
            raise StorageDenied(
                f"{url} shares no algorithm with the built-in login: {error}. Update the"
                f" server. Allowing its algorithms {self._advice}"
            ) from None
        finally:
            if proxy and ftp is None and proxy.lacks_program():
                raise StorageDenied(
                    f"the ProxyCommand for {url} names a program that cannot be run. Install it"
                ) from None
        return ftp

    def _proxy(self) -> Proxy | None:
        if (command := self._word("proxycommand")) in {"", "none"} or self._options.get("sock"):
            return None
        names = {"%h": self._host, "%n": self._host_in_url, "%r": str(self._user)}
        return Proxy(command, names | {"%p": str(self._port), "%%": "%"})

    def _word(self, setting: str) -> str:
        return self._settings.get(setting, [""])[0]

    def _paths(self, setting: str, default: tuple[str, ...] = ()) -> list[str]:
        paths = self._settings.get(setting, default)
        server = self._host, self._port, self._user
        return [ssh_config.expand(each, *server) for each in paths if each != "none"]

    def _transport(self, connection: socket.socket, **options: object) -> paramiko.Transport:
        """A transport that asks the server for a kind of host key that this device knows."""
        packetizer = partial(_Packetizer, limit_s=self._call_s)
        transport = _Transport(connection, packetizer_class=packetizer, **options)
        transport.known = self._known + self._without_port
        return transport

    def _check_host_key(self, key: paramiko.PKey) -> str:
        """Check the server's host key, and raise StorageDenied if it is not trusted.

        If an accepted key cannot be remembered for later logins, return the reason. Otherwise
        return "".
        """
        entries, blob = self._known + self._without_port, key.public_blob
        signer = blob and ssh_host_keys.authority(blob.key_type, blob.key_blob, self._principal)
        own = key.get_base64()
        keys = {"": {own}, "cert-authority": {signer}, "revoked": {own, signer}}
        same = {each.marker: each for each in entries if each.key in keys.get(each.marker, ())}
        what = f"the host key of {self._name} ({key.fingerprint})"
        if revoked := same.get("revoked"):
            place = f"{revoked.file}, line {revoked.line}"
            raise StorageDenied(f"{what} is revoked in {place}. The server needs a new key")
        if same:
            is_own = all(each.file == ssh_host_keys.own_file() for each in same.values())
            return ssh_host_keys.save(self._name) if is_own else ""
        if any(each.marker == "cert-authority" for each in entries):
            raise StorageDenied(
                f"{what} has no valid certificate for {self._principal} from a @cert-authority in"
                " known_hosts. Ask the server's administrator for one, or for the key"
            )
        if old := [each for each in self._known if not each.marker]:
            # Like ssh, let a key log in if the user has turned the check off, but no password.
            is_lax = self._word("stricthostkeychecking") in {"no", "off"}
            if not is_lax or self._options.get("password") is not None:
                raise ssh_host_keys.changed(self._name, key.fingerprint, old[0])
        elif self._is_strict:
            raise StorageDenied(f"{what} {ssh_host_keys.UNKNOWN}")
        elif self._remembers:
            ssh_host_keys.remember(self._name, key.get_name(), key.get_base64())
        return ssh_host_keys.save(self._name) if self._remembers else ssh_host_keys.NOT_KEPT

    def authenticate(self, transport: paramiko.Transport) -> None:
        """Check the host key, then try each credential of a kind that the server asks for.

        paramiko's own login offers a key file once for each type of key, which uses up the attempts
        that a server allows, and it may prompt at the terminal.
        """
        is_direct = not self._options.get("sock") and not self._word("hostkeyalias")
        trusts_localhost = is_direct and self._word("nohostauthenticationforlocalhost") == "yes"
        password, unsaved = self._options.get("password"), ""
        if not (trusts_localhost and is_loopback(transport.getpeername()[0])):
            unsaved = self._check_host_key(transport.get_remote_server_key())
        with contextlib.closing(self._keys()) as keys:
            self._try_all(transport, keys, None if unsaved else password)
        if transport.is_authenticated():
            return
        if unsaved and password is not None:
            raise ssh_host_keys.password_withheld(self._name, unsaved)
        raise ssh_errors.no_credential(self._location, self._findings)

    def _try_all(
        self, transport: paramiko.Transport, keys: Iterator[paramiko.PKey], password: object
    ) -> None:
        user = self._user
        attempts: dict[str, Iterator[Callable[[], list[str]]]] = {}
        if self._word("pubkeyauthentication") != "no":
            attempts["publickey"] = (partial(transport.auth_publickey, user, key) for key in keys)
        if password is not None and self._word("passwordauthentication") != "no":
            attempts["password"] = iter([partial(transport.auth_password, user, password)])
        if password is not None and self._word("kbdinteractiveauthentication") != "no":
            reply = partial(transport.auth_interactive, user, lambda *ask: [password] * len(ask[2]))
            attempts["keyboard-interactive"] = iter([reply])
        if order := self._word("preferredauthentications"):
            attempts = {name: attempts[name] for name in order.split(",") if name in attempts}
        attempt: Callable[[], list[str]] | None = partial(transport.auth_none, user)
        offered, refusals = [*attempts], 0
        while attempt is not None:
            try:
                offered = attempt()
            except paramiko.BadAuthenticationType as error:
                offered = error.allowed_types
            except paramiko.SSHException as error:
                if refusals > 1 and not transport.is_active():
                    self._findings.append(ssh_errors.TOO_MANY_KEYS)
                    break
                if not transport.is_active() or "timeout" in str(error):
                    raise
                refusals += 1
            left = (each for name in attempts if name in offered for each in attempts[name])
            attempt = next(left, None)

    def _keys(self) -> Generator[paramiko.PKey, None, None]:
        """Yield the keys to try: those that the user named, the SSH agent's, then the defaults."""
        configured = (each.removesuffix(".pub") for each in self._paths("identityfile"))
        named = [*self._options["key_filename"], *configured]
        if isinstance(given := self._options.get("pkey"), paramiko.PKey):
            yield from self._with_certificates(given)
        for file in named:
            yield from self._read_key(file)
        only_named = bool(named) and self._word("identitiesonly") == "yes"
        defaults = [each for each in self._paths("", ssh_config.DEFAULT_KEYS) if each not in named]
        if self._options.get("allow_agent", True) and self._word("identityagent") != "none":
            in_files = b"".join(_decoded(named if only_named else named + defaults))
            with contextlib.suppress(*_UNUSABLE), contextlib.closing(self._agent()) as agent:
                keys = sorted(agent.get_keys(), key=lambda each: each.blob not in in_files)
                for key in (each for each in keys if each.blob in in_files or not only_named):
                    yield from self._with_certificates(key)
        for file in defaults if self._options.get("look_for_keys", True) and not only_named else ():
            yield from self._read_key(file)

    def _agent(self) -> paramiko.Agent:
        [path, *_] = self._paths("identityagent", ("SSH_AUTH_SOCK",))
        return paramiko.Agent() if path == "SSH_AUTH_SOCK" else _AgentAt(path)

    def _read_key(self, file: str) -> Iterator[paramiko.PKey]:
        """Yield the private key in a file, first with each of its certificates, and then alone."""
        passphrase = self._options.get("passphrase", self._options.get("password"))
        try:
            key = _private_key(Path(file).read_bytes(), passphrase)
        except FileNotFoundError:
            return
        except _UNUSABLE as error:
            why = error.strerror if isinstance(error, OSError) else "wrong passphrase or format"
            self._findings.append(f"The key {file} cannot be read: {why}.")
            return
        yield from self._with_certificates(key, f"{file}-cert.pub")

    def _with_certificates(self, key: paramiko.PKey, *files: str) -> Iterator[paramiko.PKey]:
        """The key with each given or configured certificate that belongs to it, and then alone."""
        (fields := paramiko.Message(key.asbytes())).get_text()  # a certificate has another type
        for file in dict.fromkeys([*self._paths("certificatefile"), *files]):
            with contextlib.suppress(*_UNUSABLE):
                if fields.get_remainder() in (blob := paramiko.PublicBlob.from_file(file)).key_blob:
                    in_agent = isinstance(key, paramiko.AgentKey)  # which `copy` cannot copy
                    both = paramiko.AgentKey(key.agent, key.blob) if in_agent else copy.copy(key)
                    both.public_blob = blob
                    yield both
        yield key


def _decoded(key_files: list[str]) -> Iterator[bytes]:
    """Yield the base64-decoded contents of these key files and of their `.pub` files.

    Even a file with a passphrase contains the public key unencrypted.
    """
    for file in (Path(each + suffix) for each in key_files for suffix in ("", ".pub")):
        with contextlib.suppress(OSError, ValueError, IndexError):
            text = file.read_bytes()
            yield base64.b64decode(text.split(b"-----")[2] if b"-----" in text else text.split()[1])


def _private_key(data: bytes, passphrase: object) -> paramiko.PKey:
    """Read a key in any of OpenSSH's formats; paramiko alone lacks PKCS #8 and most ciphers."""
    is_pem = b"BEGIN OPENSSH" not in data
    load = serialization.load_pem_private_key if is_pem else serialization.load_ssh_private_key
    try:
        key = load(data, None)
    except (TypeError, ValueError):
        if passphrase is None:
            raise
        key = load(data, str(passphrase).encode())
    if isinstance(key, rsa.RSAPrivateKey):
        return paramiko.RSAKey(key=key)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return paramiko.ECDSAKey(vals=(key, key.public_key()))
    form = serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH
    text = key.private_bytes(*form, serialization.NoEncryption()).decode()
    return paramiko.Ed25519Key(file_obj=io.StringIO(text))


class _AgentAt(paramiko.Agent):  # type: ignore[misc] # paramiko has no types
    def __init__(self, path: str) -> None:
        paramiko.agent.AgentSSH.__init__(self)
        if os.name == "posix":
            with socket.socket(socket.AF_UNIX) as connection:
                connection.connect(path)
                self._connect(connection.dup())


def _start_sftp(transport: paramiko.Transport, url: str) -> paramiko.SFTPClient:
    """Start SFTP after the login. Raises StorageDenied if the server refuses it.

    paramiko raises the same errors for a channel that the server has ended and for a broken
    connection, and which one it raises depends on the timing of its thread. The channel's flags
    tell the two apart: a broken connection sets neither, and a later hang-up clears neither.
    """
    channel = None
    try:
        channel = transport.open_session()
        channel.invoke_subsystem("sftp")
        return paramiko.SFTPClient(channel)
    except (paramiko.ChannelException, paramiko.SFTPError) as error:
        raise ssh_errors.no_sftp(url, str(error)) from None
    except (paramiko.SSHException, OSError, EOFError):
        # paramiko sends its own EOF when the server refuses the subsystem or closes the channel.
        if channel is not None and (channel.eof_received or channel.eof_sent):
            raise ssh_errors.no_sftp(url, "the server ended the session") from None
        raise


class _Packetizer(paramiko.Packetizer):  # type: ignore[misc] # paramiko has no types
    """Limits the wait for room in the socket's buffer, for which paramiko would wait for ever."""

    def __init__(self, connection: socket.socket, limit_s: float) -> None:
        super().__init__(connection)
        self._connection, self._limit_s = connection, limit_s

    def write_all(self, out: bytes) -> None:
        """Send a packet. As in paramiko, a broken connection raises EOFError."""
        moved_at = time.monotonic()
        while out:
            try:
                out, moved_at = out[self._connection.send(out) :], time.monotonic()
            except TimeoutError:  # paramiko gives the socket a limit of 0.1 seconds
                if self.closed or time.monotonic() - moved_at > self._limit_s:
                    self.close()  # no other packet can follow a part of this one
                    raise
            except OSError:
                break
            else:
                if self.closed:
                    break
        if out:
            raise EOFError


class _Transport(paramiko.Transport):  # type: ignore[misc] # paramiko has no types
    known: list[ssh_host_keys.Entry]
    _has_service = False

    @property
    def preferred_keys(self) -> list[str]:
        """The host key algorithms, beginning with those for which this host's key is known.

        Certificates come before plain keys only if a certificate authority is known.
        """
        kinds = {each.kind for each in self.known if not each.marker}
        has_authority = any(each.marker == "cert-authority" for each in self.known)

        def rank(algorithm: str) -> tuple[bool, bool]:
            kind, is_certificate, _ = algorithm.partition("-cert-")
            is_known = re.sub(r"^rsa-.*", "ssh-rsa", kind) in kinds
            return not is_known, bool(is_certificate) != has_authority

        return sorted(super().preferred_keys, key=rank)

    def _send_message(self, data: paramiko.Message) -> None:
        """Request the login service only once; servers written in Go hang up at a second request.

        paramiko's `ServiceRequestingTransport` does that too, but waits for ever if the connection
        breaks.
        """
        if not self.authenticated and data.asbytes()[0] == paramiko.common.MSG_SERVICE_REQUEST:
            if self._has_service:
                self.auth_handler._parse_service_accept(paramiko.Message(data.asbytes()[1:]))  # noqa: SLF001
                return
            self._has_service = True
        super()._send_message(data)
