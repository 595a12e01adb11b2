"""Builds the command line of OpenSSH's `ssh` from the storage options.

`ssh` alone reads the configuration and decides which server to trust; `ssh -G` tells us the
result. One decision is ours: a host about which the user has said nothing is trusted at first use.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from quorumvault.storage import ssh_config, ssh_errors, ssh_host_keys

if TYPE_CHECKING:
    from collections.abc import Iterator

_FIXED: Final = (
    *("ForwardX11=no", "ForwardAgent=no", "PermitLocalCommand=no", "ClearAllForwardings=yes"),
    *("ControlMaster=no", "RemoteCommand=none", "RequestTTY=no", "UpdateHostKeys=no"),
    "AddKeysToAgent=no",
    # ssh_program.py answers the prompts and reads the messages.
    *("BatchMode=no", "NumberOfPasswordPrompts=1", "LogLevel=INFO", "ControlPersist=no"),
)
_NO_PASSWORD: Final = ("PasswordAuthentication=no", "KbdInteractiveAuthentication=no")
_OPTIONS: Final = frozenset({
    "username", "port", "password", "passphrase", "key_filename", "ssh_config", "allow_agent",
    "look_for_keys", "compress", "timeout", "banner_timeout", "auth_timeout", "channel_timeout",
})  # fmt: skip
PLAIN_WORD: Final = re.compile(r"(?!-)[\w.@:+=,%/\\-]*")
_WARNING: Final = re.compile(r'(?m)^.*: Unsupported option ".*\n')  # ssh goes on after it
_KEY: Final = re.compile(rb"(?s)(-----BEGIN [A-Z ]*PRIVATE KEY-----)(.*?)(-----END [A-Z ]+-----)")
_ANSWER: Final = re.compile(rb"[^\0\r\n]{0,1023}")  # what ssh reads from its askpass program


class NotWithSshError(Exception):
    """The `ssh` program cannot be used for this login.

    The text says why, and what to do. It is a clause that follows the word "ssh," in a message.
    """


def find_ssh(host: str, options: dict[str, Any]) -> str:
    """The path of `ssh`; raises NotWithSshError."""
    program = shutil.which("ssh") if os.name == "posix" else None
    if program is None:
        raise NotWithSshError("which is not installed. Install OpenSSH (Debian: openssh-client)")
    unfit = [name for name in options if name not in _OPTIONS and options[name] is not None]
    for name in ("password", "passphrase"):
        unfit += [name] * (not _ANSWER.fullmatch(as_bytes(options.get(name) or "")))
    if unfit:
        raise NotWithSshError(f"which cannot take the storage option {unfit[0]}. Leave that out")
    if not all(map(PLAIN_WORD.fullmatch, (host, str(options.get("username") or "")))):
        raise NotWithSshError(
            "which could pass a character of the host or user name to a shell. Give that name as"
            f" HostName or User in {ssh_config.USER_CONFIG}"
        )
    return program


def as_bytes(secret: object) -> bytes:
    """A password or passphrase, which an option may give as text, as bytes or as a number."""
    return secret if isinstance(secret, bytes) else str(secret).encode(errors="surrogateescape")


def kill(process: subprocess.Popen[bytes]) -> None:
    """End `ssh` and the commands of its configuration, which are in its process group."""
    with contextlib.suppress(OSError):  # they have ended already
        os.killpg(process.pid, signal.SIGTERM)
    process.kill()


class Command:
    """The `ssh` command for one login. Its temporary files are in the private `folder`.

    Attributes:
        name: the server's name in `known_hosts` files.
        known: its entries there.
        default_keys: settings that offer the default keys too, which `ssh` skips once a key is
            named.
        withheld: why the server gets no password, once `withholds_password` has found a reason.

    Raises:
        NotWithSshError: `ssh` does not work for this user or with these files.
        OSError: the configuration needs the network, or a command in it hangs for `limit_s`.
    """

    def __init__(
        self, program: str, host: str, options: dict[str, Any], folder: Path, limit_s: float
    ) -> None:
        self.folder, self._host = folder, host
        self._start = [program, *self._config(options.get("ssh_config"))]
        self._start += ["-l", str(options["username"])] if options.get("username") else []
        self._settings = [*_FIXED, *_translate(options)]
        found = self._look_up(limit_s)
        self._server = found["hostname"][0], int(found["port"][0]), found["user"][0]
        self.name = ssh_host_keys.known_name(*self._server[:2], found.get("hostkeyalias", [""])[0])
        self._first_use: Path | None = None
        self._uses_own_file, self.withheld = False, ""
        self._settings += self._trust(found)
        # A named key would replace the default ones, so these are named too.
        keys = [*map(_literal, options["key_filename"]), *found.get("identityfile", [])]
        self._settings += map(self._identity, keys)
        for name in ("certificatefile", "identityagent"):
            self._settings += [f"{name}={_quoted(_in_home(each))}" for each in found.get(name, [])]
        left_out = {*map(self._path, ssh_config.DEFAULT_KEYS)} - {*map(self._path, keys)}
        if "none" in keys or found["identitiesonly"] == ["yes"]:
            left_out.clear()
        self.default_keys = [*map(self._identity, filter(os.path.isfile, sorted(left_out)))]

    def start(self, *settings: str, flag: str = "-s", **how: Any) -> subprocess.Popen[bytes]:
        """Start `ssh` with more settings, without a terminal and in a new process group."""
        words = [*self._start, flag, *(f"-o{each}" for each in (*self._settings, *settings))]
        return subprocess.Popen([*words, "--", self._host, "sftp"], start_new_session=True, **how)

    def remember_host_key(self) -> None:
        """Keep the key that `ssh` has accepted at its first use, if there is one."""
        if self._first_use and self._uses_own_file:
            for each in ssh_host_keys.entries([self._first_use], self.name):
                ssh_host_keys.remember(self.name, each.kind, each.key)
                self._first_use = None

    def withholds_password(self, output: bytes) -> bool:
        """Whether the password must be withheld, because the accepted host key cannot be saved.

        `output` is what `ssh` has printed. If the result is true, every later `ssh` of this command
        runs with password authentication turned off.
        """
        self.remember_host_key()
        if b"list of known hosts (%s" % bytes(self.folder) in output:  # "Failed to add the host"
            self.withheld = f"cannot be saved in the temporary folder {self.folder.parent}"
        elif self._uses_own_file:
            self.withheld = ssh_host_keys.save(self.name)
        elif self._first_use and ssh_host_keys.entries([self._first_use], self.name):
            self.withheld = ssh_host_keys.NOT_KEPT
        if self.withheld:
            self._settings += _NO_PASSWORD
        return bool(self.withheld)

    def _config(self, option: str | None) -> list[str]:
        """Return `-F FILE` if `ssh` would not read the right configuration by itself.

        `ssh` refuses an included file that another user can change, but does not check the file
        that `-F` names. So when running as root, the configuration is loaded through `Include`.
        That keeps root from running a command or library that another user has put there.
        """
        files = ssh_config.config_files(option)
        if option is None and _in_home(ssh_config.USER_CONFIG) == ssh_config.USER_CONFIG:
            return []
        if option is not None and os.geteuid():
            return ["-F", files[0] if files else os.devnull]
        links = [self.folder / f"config{number}" for number in range(len(files))]
        for link, file in zip(links, files, strict=True):
            link.symlink_to(file)  # so that no character of its name has a meaning for `Include`
        (self.folder / "config").write_text("".join(f'Include "{each}"\n' for each in links))
        return ["-F", str(self.folder / "config")]

    def _look_up(self, limit_s: float) -> dict[str, list[str]]:
        """Return the settings for the host, from `ssh -G`.

        If `ssh` cannot report them, NotWithSshError is raised, so that the built-in login is tried.
        """
        # These are files, because a command of `Match exec` may keep a pipe open for ever.
        settings, messages = self.folder / "settings", self.folder / "messages"
        with settings.open("wb") as stdout, messages.open("wb") as stderr:
            process = self.start(flag="-sG", stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr)
        try:
            process.wait(limit_s)
        except subprocess.TimeoutExpired:
            kill(process)
            process.wait()
            raise TimeoutError from None
        found: dict[str, list[str]] = {}
        for line in os.fsdecode(settings.read_bytes()).splitlines():
            found.setdefault(line.partition(" ")[0], []).append(line.partition(" ")[2])
        if not process.returncode and "hostname" in found:
            return found
        why = _WARNING.sub("", messages.read_text(errors="replace")).partition("\n")[0]
        why = re.sub(r"( line \d+):.*", r"\1", why)  # the rest could quote a secret
        if ssh_errors.NETWORK.search(why):
            raise ConnectionError(why)
        for link in self.folder.glob("config?"):
            why = why.replace(str(link), str(link.readlink()))
        raise NotWithSshError(
            f'which fails here at "{why}". Correct that. If the SSH configuration belongs to'
            " another user, run this command as that user"
        )

    def _trust(self, found: dict[str, list[str]]) -> Iterator[str]:
        of_user, strict = found["userknownhostsfile"][0], found["stricthostkeychecking"][0]
        files = _existing(of_user)
        every = files + _existing(found["globalknownhostsfile"][0])
        self.known = ssh_host_keys.entries(every, self.name)
        without_port = ssh_host_keys.entries(every, found["hostname"][0].lower())
        has_own_rule = (
            any(each.marker != "revoked" for each in self.known)
            or any(each.marker == "cert-authority" for each in without_port)
            or "knownhostscommand" in found
            or found["verifyhostkeydns"] != ["false"]
            or of_user == "none"
        )
        accepts_new = not has_own_rule if strict == "ask" else strict != "true"
        if accepts_new and of_user != "none" and all(each.marker for each in self.known):
            files.insert(0, str(self.folder / "known_hosts"))  # ssh adds a key to the first file
            self._uses_own_file = of_user != os.devnull
            own = [ssh_host_keys.own_file()] * self._uses_own_file
            self.known = ssh_host_keys.entries(own, self.name)
            lines = (f"{self.name} {each.kind} {each.key}\n" for each in self.known)
            Path(files[0]).write_text("".join(lines))
            self._first_use = None if self.known else Path(files[0])
        if strict == "ask":
            yield f"StrictHostKeyChecking={'accept-new' if accepts_new else 'yes'}"
        if files:
            yield f"UserKnownHostsFile={' '.join(_quoted(_literal(each)) for each in files)}"

    def _path(self, setting: str) -> str:
        return ssh_config.expand(_in_home(setting), *self._server)

    def _identity(self, setting: str) -> str:
        """Return the `IdentityFile` setting for a key file.

        If `ssh` would refuse the file's form or permissions, the setting names a private copy.
        """
        file = self._path(setting).removesuffix(".pub")
        with contextlib.suppress(OSError, ValueError, UnsupportedAlgorithm):  # ssh will say why
            text = Path(file).read_bytes() if Path(file).is_file() else b""
            key = _in_standard_form(text)
            if key != text or setting.endswith(".pub") or Path(file).stat().st_mode & 0o077:
                (copy := Path(tempfile.mkdtemp(dir=self.folder), "key")).touch(0o600)
                copy.write_bytes(key)
                for suffix in (".pub", "-cert.pub"):
                    Path(f"{copy}{suffix}").symlink_to(Path(file + suffix).absolute())
                setting = str(copy)
        # ssh ignores a repeated path only if it is spelled the same.
        return f"IdentityFile={_quoted(_in_home(setting))}"


def _in_standard_form(text: bytes) -> bytes:
    """A private key without the spaces, line ends and other text that an editor may have added."""
    _, *parts, _ = _KEY.split(text, 1)  # raises ValueError if there is none
    text = b"".join(line.strip() + b"\n" for part in parts for line in part.strip().splitlines())
    key = serialization.load_pem_private_key(text, None) if b"BEGIN PRIVATE" in text else None
    if not isinstance(key, Ed25519PrivateKey):  # which ssh reads as PKCS #8 only since version 9.6
        return text
    form = serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH
    return key.private_bytes(*form, serialization.NoEncryption())


def _translate(options: dict[str, Any]) -> Iterator[str]:
    if port := options.get("port"):
        yield f"Port={int(port)}"
    if options.get("timeout"):  # for ssh, this includes the wait for the server's banner
        seconds = max(float(options.get(name) or 0) for name in ("timeout", "banner_timeout"))
        yield f"ConnectTimeout={math.ceil(seconds)}"
    if options.get("password") is None:
        yield from _NO_PASSWORD
    if not options.get("allow_agent", True):
        yield "IdentityAgent=none"
    if not options.get("look_for_keys", True):
        yield "IdentityFile=none"
    if options.get("compress"):
        yield "Compression=yes"


def _in_home(path: str) -> str:
    """Move a path from the account's home folder to $HOME, if it begins with `~` or exists there.

    `ssh` ignores $HOME, but a service or container may set it to say where its files are.
    """
    import pwd  # noqa: PLC0415 - Windows lacks it

    home = home_for_ssh = os.path.expanduser("~")  # noqa: PTH111 - never raises
    with contextlib.suppress(KeyError):
        home_for_ssh = pwd.getpwuid(os.getuid()).pw_dir
    if home == home_for_ssh:
        return path
    moved = re.sub(rf"^(~|{re.escape(home_for_ssh)})(?=/)", lambda _: home, path)
    return moved if path.startswith("~/") or os.path.lexists(moved) else path


def _existing(paths: str) -> list[str]:
    """The files in a list that `ssh -G` has joined with spaces, which a path may contain too."""
    words = paths.split(" ")
    runs = (" ".join(words[a:b]) for a, b in itertools.combinations(range(len(words) + 1), 2))
    both = (each for run in runs for each in (os.path.expanduser(_in_home(run)), run))  # noqa: PTH111
    return [*filter(os.path.isfile, dict.fromkeys(both))]


def _literal(text: str) -> str:
    return text.replace("%", "%%")


def _quoted(word: str) -> str:
    return '"{}"'.format(re.sub(r'(["\\])', r"\\\1", word))
