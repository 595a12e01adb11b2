"""The compiled core, through the functions of its C header."""

from __future__ import annotations

import ctypes
import fcntl
import functools
import json
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[3]
LIBRARY = ROOT / "target/clients/libquorumvault.so"
SOURCES = (
    "clients/core/src",
    "clients/core/aes_gcm",
    "clients/ffi/src",
    "quorumvault_engines/protocol/src",
)


class CoreError(Exception):
    def __init__(self, error: dict) -> None:
        super().__init__(error["message"])
        self.kind, self.positions = error["kind"], tuple(error.get("positions", ()))


class _Reply(ctypes.Structure):
    _fields_ = (
        ("json", ctypes.c_void_p),
        ("json_length", ctypes.c_size_t),
        ("data", ctypes.c_void_p),
        ("data_length", ctypes.c_size_t),
    )


def _build_if_outdated() -> None:
    """Rebuild the core if its source has changed, because tests would otherwise miss the change."""
    LIBRARY.parent.mkdir(parents=True, exist_ok=True)
    changed = max(each.stat().st_mtime for name in SOURCES for each in (ROOT / name).rglob("*.rs"))
    with LIBRARY.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # tests run in several processes
        if not LIBRARY.exists() or LIBRARY.stat().st_mtime < changed:
            command = [
                "make",
                "--silent",
                "-C",
                ROOT / "clients",
                "WASM_PROFILE=quick",
                "build-jni",
            ]
            subprocess.run(command, check=True)
            LIBRARY.touch()


@functools.cache
def _library() -> ctypes.CDLL:
    _build_if_outdated()
    library = ctypes.CDLL(LIBRARY)
    library.quorumvault_invoke.argtypes = 2 * [ctypes.c_char_p, ctypes.c_size_t]
    library.quorumvault_invoke.restype = ctypes.POINTER(_Reply)
    return library


def invoke(op: str, data: bytes | None = None, **fields: object) -> tuple[object, bytes]:
    """Call a function of the core, and return the value and the data of its reply."""
    request = json.dumps({"op": op, **fields}).encode()
    pointer = _library().quorumvault_invoke(request, len(request), data, len(data or b""))
    reply = pointer.contents
    body = json.loads(ctypes.string_at(reply.json, reply.json_length))
    output = ctypes.string_at(reply.data, reply.data_length)
    _library().quorumvault_reply_free(pointer)
    if "error" in body:
        raise CoreError(body["error"])
    return body["ok"], output
