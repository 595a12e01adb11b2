"""A simulated YubiHSM 2 behind its HTTP connector, for Yubico's unchanged PKCS#11 library.

It follows Yubico's command reference and GlobalPlatform's SCP03, as far as the vault uses them:
authentication keys, HMAC keys and opaque objects in one domain, capabilities, and the limits on
objects and sessions. It does not imitate the device's speed, its audit log or its limit in bytes.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import struct
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.cmac import CMAC

MAX_OBJECTS, MAX_SESSIONS, SESSION_IDLE_S = 256, 16, 30
KEY_ID, PASSWORD = 2, "a-password"
PIN = f"{KEY_ID:04x}{PASSWORD}"
RIGHTS = {
    "get-opaque": 0x00,
    "put-opaque": 0x01,
    "get-pseudo-random": 0x13,
    "put-mac-key": 0x14,
    "generate-hmac-key": 0x15,
    "sign-hmac": 0x16,
    "delete-opaque": 0x27,
    "delete-hmac-key": 0x2B,
}
"""The capabilities that the manual asks for, and their bits."""
_HMAC_SHA512, _OPAQUE_DATA, _AES_AUTHENTICATION = 22, 30, 38
_NEW_OBJECT = struct.Struct("!H40sHQB")
"""Id, label, domains, capabilities and algorithm."""
_FILTER_BYTES = {1: 2, 2: 1, 3: 2, 4: 8, 5: 1, 6: 40}
_RESPONSE, _ERROR = 0x80, 0x7F


class Command(IntEnum):
    CREATE_SESSION = 0x03
    AUTHENTICATE_SESSION = 0x04
    SESSION_MESSAGE = 0x05
    DEVICE_INFO = 0x06
    CLOSE_SESSION = 0x40
    PUT_OPAQUE = 0x42
    GET_OPAQUE = 0x43
    LIST_OBJECTS = 0x48
    GET_OBJECT_INFO = 0x4E
    GET_PSEUDO_RANDOM = 0x51
    PUT_HMAC_KEY = 0x52
    SIGN_HMAC = 0x53
    DELETE_OBJECT = 0x58
    GENERATE_HMAC_KEY = 0x5A


class Kind(IntEnum):
    OPAQUE = 1
    AUTHENTICATION_KEY = 2
    HMAC_KEY = 5


class Problem(IntEnum):
    INVALID_COMMAND = 0x01
    INVALID_DATA = 0x02
    INVALID_SESSION = 0x03
    AUTHENTICATION_FAILED = 0x04
    SESSIONS_FULL = 0x05
    STORAGE_FAILED = 0x07
    INSUFFICIENT_PERMISSIONS = 0x09
    OBJECT_NOT_FOUND = 0x0B
    OBJECT_EXISTS = 0x11


class RefusedError(Exception):
    """The device answers with this Problem."""


@dataclass
class Stored:
    label: bytes
    algorithm: int
    value: bytes
    capabilities: int = 0
    delegated: int = 0
    sequence: int = 0


def _bits(rights: Iterable[str]) -> int:
    return sum(1 << RIGHTS[right] for right in rights)


def _cmac(key: bytes, data: bytes) -> bytes:
    mac = CMAC(algorithms.AES(key))
    mac.update(data)
    return mac.finalize()


def _message(code: int, body: bytes) -> bytes:
    return bytes([code]) + len(body).to_bytes(2) + body


def _answer(code: int, run: Callable[[], bytes]) -> bytes:
    try:
        return _message(code | _RESPONSE, run())
    except RefusedError as refusal:
        return _message(_ERROR, bytes(refusal.args))


class _Channel:
    """The device's end of an SCP03 session."""

    def __init__(self, user: Stored, host_challenge: bytes) -> None:
        self.user, self.used_at, self.is_authenticated = user, time.monotonic(), False
        self.challenge = secrets.token_bytes(8)
        context = host_challenge + self.challenge

        def derive(key: bytes, constant: int, size: int) -> bytes:
            prefix = bytes(11) + bytes([constant, 0]) + (8 * size).to_bytes(2) + b"\1"
            return _cmac(key, prefix + context)[:size]

        self._aes = algorithms.AES(derive(user.value[:16], 4, 16))
        self._mac_key, self._response_key = (derive(user.value[16:], each, 16) for each in (6, 7))
        self.cryptogram, self.host_cryptogram = (derive(self._mac_key, each, 8) for each in (0, 1))
        self._chain, self._counter = bytes(16), 0

    def verify(self, message: bytes) -> bool:
        self._chain = _cmac(self._mac_key, self._chain + message[:-8])
        self.used_at = time.monotonic()
        return self._chain[:8] == message[-8:]

    def exchange(self, number: int, encrypted: bytes, run: Callable[[bytes], bytes]) -> bytes:
        """Decrypt a command, and return the body of the message with its answer."""
        self._counter += 1
        first_block = Cipher(self._aes, modes.CBC(bytes(16))).encryptor()
        cipher = Cipher(self._aes, modes.CBC(first_block.update(self._counter.to_bytes(16))))
        padded = run(cipher.decryptor().update(encrypted).rstrip(b"\0")[:-1]) + b"\x80"
        body = bytes([number]) + cipher.encryptor().update(padded + bytes(-len(padded) % 16))
        signed = _message(Command.SESSION_MESSAGE | _RESPONSE, body + bytes(8))[:-8]
        return body + _cmac(self._response_key, self._chain + signed)[:8]


class YubiHsm:
    """One device with one authentication key, which has RIGHTS. `close` stops its connector."""

    def __init__(self, serial: int = 1234567) -> None:
        self.serial, self.is_plugged, self.room = serial, True, MAX_OBJECTS
        self.session_limit = MAX_SESSIONS
        self.objects: dict[tuple[int, int], Stored] = {}
        """By their kinds and ids."""
        self.logins = 0
        self.before: Callable[[int, bytes], None] = lambda _command, _body: None
        """Called before each command of a session, like another process that comes first."""
        self._writes: Counter[tuple[int, int]] = Counter()
        self._channels: dict[int, _Channel] = {}
        self._lock = threading.Lock()
        self.grant(RIGHTS)
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), _Connector)
        self._server.device = self
        self._server.handle_error = lambda *_: None  # A killed node resets its connection.
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def grant(self, rights: Iterable[str], delegated: Iterable[str] = ("sign-hmac",)) -> None:
        """Replace the authentication key."""
        key = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"Yubico", 10_000)
        self.user = Stored(b"user", _AES_AUTHENTICATION, key, _bits(rights), _bits(delegated))
        self.objects[Kind.AUTHENTICATION_KEY, KEY_ID] = self.user

    def unplug(self) -> None:
        with self._lock:
            self.is_plugged = False
            self._channels.clear()

    def put_opaque(self, label: str, value: bytes) -> tuple[int, int]:
        """Store an object as another program would, and return its key in `objects`."""
        number = self._store(Kind.OPAQUE, 0, Stored(label.encode(), _OPAQUE_DATA, value))
        return Kind.OPAQUE, int.from_bytes(number)

    def labels(self) -> list[str]:
        """The labels of all objects except the authentication key."""
        objects = self.objects.copy().items()
        return sorted(
            one.label.decode() for (kind, _), one in objects if kind != Kind.AUTHENTICATION_KEY
        )

    def receive(self, message: bytes) -> bytes:
        """Answer one message. Like the device, it does one at a time."""
        with self._lock:
            return _answer(message[0], lambda: self._outside_a_session(message))

    def _outside_a_session(self, message: bytes) -> bytes:
        command, body, oldest = message[0], message[3:], time.monotonic() - SESSION_IDLE_S
        self._channels = {at: one for at, one in self._channels.items() if one.used_at > oldest}
        if command == Command.DEVICE_INFO:
            version, log_use = bytes([2, 3, 0]), bytes([62, 0])
            algorithms_on = bytes([_HMAC_SHA512, _OPAQUE_DATA, _AES_AUTHENTICATION])
            return version + self.serial.to_bytes(4) + log_use + algorithms_on
        if command == Command.CREATE_SESSION:
            return self._create_session(body)
        if command not in (Command.AUTHENTICATE_SESSION, Command.SESSION_MESSAGE):
            raise RefusedError(Problem.INVALID_COMMAND)
        number, content = body[0], body[1:-8]
        if (channel := self._channels.get(number)) is None:
            raise RefusedError(Problem.INVALID_SESSION)
        if command == Command.AUTHENTICATE_SESSION:
            channel.is_authenticated = content == channel.host_cryptogram
        if not (channel.verify(message) and channel.is_authenticated):
            del self._channels[number]
            raise RefusedError(Problem.AUTHENTICATION_FAILED)
        if command == Command.AUTHENTICATE_SESSION:
            return b""

        def run(inner: bytes) -> bytes:
            return _answer(inner[0], lambda: self._in_a_session(number, inner[0], inner[3:]))

        return channel.exchange(number, content, run)

    def _create_session(self, body: bytes) -> bytes:
        self.logins += 1
        user = self._find(Kind.AUTHENTICATION_KEY, body)
        number = next((at for at in range(self.session_limit) if at not in self._channels), None)
        if number is None:
            raise RefusedError(Problem.SESSIONS_FULL)
        channel = self._channels[number] = _Channel(user, body[2:])
        return bytes([number]) + channel.challenge + channel.cryptogram

    def _in_a_session(self, number: int, command: int, body: bytes) -> bytes:
        self.before(command, body)
        user, answer = self._channels[number].user, b""
        match command:
            case Command.CLOSE_SESSION:
                del self._channels[number]
            case Command.GET_PSEUDO_RANDOM:
                _require("get-pseudo-random", user)
                answer = secrets.token_bytes(int.from_bytes(body))
            case Command.PUT_OPAQUE | Command.PUT_HMAC_KEY | Command.GENERATE_HMAC_KEY:
                answer = self._create(user, command, body)
            case Command.GET_OPAQUE:
                _require("get-opaque", user)
                answer = self._find(Kind.OPAQUE, body).value
            case Command.SIGN_HMAC:
                key = self._find(Kind.HMAC_KEY, body)
                _require("sign-hmac", user, key)
                answer = hmac.digest(key.value, body[2:], "sha512")
            case Command.DELETE_OBJECT:
                self._find(body[2], body)
                _require("delete-opaque" if body[2] == Kind.OPAQUE else "delete-hmac-key", user)
                del self.objects[body[2], int.from_bytes(body[:2])]
            case Command.GET_OBJECT_INFO:
                answer = self._describe(body)
            case Command.LIST_OBJECTS:
                answer = self._list(body)
            case _:
                raise RefusedError(Problem.INVALID_COMMAND)
        return answer

    def _find(self, kind: int, body: bytes) -> Stored:
        """Return the object whose id begins a command."""
        if (found := self.objects.get((kind, int.from_bytes(body[:2])))) is None:
            raise RefusedError(Problem.OBJECT_NOT_FOUND)
        return found

    def _create(self, user: Stored, command: int, body: bytes) -> bytes:
        number, label, _domains, capabilities, algorithm = _NEW_OBJECT.unpack_from(body)
        kind, right, value = Kind.HMAC_KEY, "put-mac-key", body[_NEW_OBJECT.size :]
        if command == Command.PUT_OPAQUE:
            kind, right = Kind.OPAQUE, "put-opaque"
        elif command == Command.GENERATE_HMAC_KEY:
            right, value = "generate-hmac-key", secrets.token_bytes(128)
        _require(right, user)
        if capabilities & ~user.delegated:
            raise RefusedError(Problem.INSUFFICIENT_PERMISSIONS)
        if algorithm != (_OPAQUE_DATA if kind == Kind.OPAQUE else _HMAC_SHA512):
            raise RefusedError(Problem.INVALID_DATA)
        return self._store(
            kind, number, Stored(label.rstrip(b"\0"), algorithm, value, capabilities)
        )

    def _store(self, kind: int, number: int, new: Stored) -> bytes:
        if len(self.objects) >= self.room:
            raise RefusedError(Problem.STORAGE_FAILED)
        if (kind, number) in self.objects:
            raise RefusedError(Problem.OBJECT_EXISTS)
        while not number or (kind, number) in self.objects:
            number = secrets.randbelow(0xFFFF)
        new.sequence = self._writes[kind, number] % 256
        self._writes[kind, number] += 1
        self.objects[kind, number] = new
        return number.to_bytes(2)

    def _describe(self, body: bytes) -> bytes:
        one, domains, imported = self._find(body[2], body), 1, 2
        return struct.pack(
            "!Q2sHHBBBB40sQ", one.capabilities, body[:2], len(one.value), domains, body[2],
            one.algorithm, one.sequence, imported, one.label, one.delegated,
        )  # fmt: skip

    def _list(self, body: bytes) -> bytes:
        """Yubico's library filters only by kind and algorithm in the vault's searches."""
        wanted = {}
        while body:
            end = 1 + _FILTER_BYTES[body[0]]
            wanted[body[0]], body = int.from_bytes(body[1:end]), body[end:]
        if any(value for tag, value in wanted.items() if tag not in (2, 5)):
            raise RefusedError(Problem.INVALID_DATA)
        return b"".join(
            struct.pack("!HBB", number, kind, one.sequence)
            for (kind, number), one in self.objects.items()
            if wanted.get(2, kind) == kind and wanted.get(5, one.algorithm) == one.algorithm
        )


def _require(right: str, *holders: Stored) -> None:
    if not all(holder.capabilities & _bits([right]) for holder in holders):
        raise RefusedError(Problem.INSUFFICIENT_PERMISSIONS)


class _Connector(BaseHTTPRequestHandler):
    """The two routes of yubihsm-connector: its status, and a message for the device."""

    protocol_version, disable_nagle_algorithm, wbufsize = "HTTP/1.1", True, -1

    def do_GET(self) -> None:
        status = "OK" if self.server.device.is_plugged else "NO_DEVICE"
        self._reply(200, f"status={status}\nserial=*\nversion=3.0.5\n".encode())

    def do_POST(self) -> None:
        message, device = self.rfile.read(int(self.headers["Content-Length"])), self.server.device
        if device.is_plugged:
            self._reply(200, device.receive(message))
        else:
            self._reply(500, b"")

    def _reply(self, status: int, body: bytes) -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
