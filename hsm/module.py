"""A loaded PKCS#11 library, whose functions are called through ctypes (ADR 9).

The library's list of functions is fetched exactly once. A proxy such as p11-kit's client returns a
new list at each request, and a session of one list is unknown to the others.
"""

from __future__ import annotations

import ctypes
import os
import threading
from collections import deque
from typing import TYPE_CHECKING, Final, TypeVar

from hsm.errors import NAME_THE_MODULE, LoadedBeforeFork, ModuleDown, ModuleMissing
from hsm.pkcs11_thread import Pkcs11Thread
from hsm.return_codes import CANT_LOCK, OK, describe

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_T = TypeVar("_T")

_CKF_OS_LOCKING_OK: Final = 2
_IN_PROCESS: Final = ("libsofthsm2.so", "libsoftokn3.so")
"""The libraries that do their work inside this process. They are recognised by file name, because a
proxy for a remote token may describe itself as that token's library."""

# Positions in CK_FUNCTION_LIST, after its version (PKCS#11 2.40, pkcs11f.h).
_POSITIONS: Final = {
    "C_Initialize": 0,
    "C_Finalize": 1,
    "C_GetSlotList": 4,
    "C_GetTokenInfo": 6,
    "C_GetMechanismList": 7,
    "C_InitToken": 9,
    "C_InitPIN": 10,
    "C_SetPIN": 11,
    "C_OpenSession": 12,
    "C_CloseSession": 13,
    "C_Login": 18,
    "C_Logout": 19,
    "C_CreateObject": 20,
    "C_CopyObject": 21,
    "C_DestroyObject": 22,
    "C_GetAttributeValue": 24,
    "C_FindObjectsInit": 26,
    "C_FindObjects": 27,
    "C_FindObjectsFinal": 28,
    "C_EncryptInit": 29,
    "C_Encrypt": 30,
    "C_SignInit": 42,
    "C_Sign": 43,
    "C_GenerateKey": 58,
    "C_UnwrapKey": 61,
    "C_GenerateRandom": 64,
}
_FUNCTIONS: Final = 68


class _FunctionList(ctypes.Structure):
    _fields_ = (("version", ctypes.c_ubyte * 2), ("functions", ctypes.c_void_p * _FUNCTIONS))


class _InitializeArgs(ctypes.Structure):
    _fields_ = (
        ("create_mutex", ctypes.c_void_p),
        ("destroy_mutex", ctypes.c_void_p),
        ("lock_mutex", ctypes.c_void_p),
        ("unlock_mutex", ctypes.c_void_p),
        ("flags", ctypes.c_ulong),
        ("reserved", ctypes.c_char_p),
        ("nss_reserved", ctypes.c_void_p),  # NSS declares one more field
    )


def _open_library(path: Path) -> ctypes.CDLL:
    """Load a library even if it lacks symbols that it never uses, which CDLL alone would refuse."""
    dlopen = ctypes.CDLL(None).dlopen
    dlopen.restype = ctypes.c_void_p
    handle = dlopen(os.fsencode(path), os.RTLD_LAZY)
    return ctypes.CDLL(str(path), handle=handle)  # Without a handle, it raises the linker's error.


def _file_of(function: object) -> str:
    """Return the path of the library that defines a function; empty if it is unknown."""
    info = (ctypes.c_char_p * 4)()  # Dl_info: four pointers, of which the first is the path
    is_known = ctypes.CDLL(None).dladdr(function, info)
    return os.fsdecode(info[0] or b"") if is_known else ""


class Module:
    """A PKCS#11 library loaded by this process. Use all its methods except `call` on `thread`."""

    def __init__(self, path: Path, thread: Pkcs11Thread, init_args: str) -> None:
        self.path = path
        self.init_args = init_args
        self.thread = thread
        self.in_process = path.resolve().name in _IN_PROCESS
        """Whether the library is known to sign inside this process, in microseconds and without
        waiting for a device."""
        self.initializations = 0
        """Increases with each C_Initialize, which ends all earlier sessions."""
        self.sessions = 0
        """The open sessions since the last C_Initialize."""
        self.repairs: deque[str] = deque()
        """A message for each repair of a token that has not been reported as an event yet."""
        self.borrowed_from = ""
        """The library that really defines C_GetFunctionList, if this library only links to it. A
        vendor may intend that, so it is not an error, and is mentioned only when a token is not
        found."""
        self._pid = os.getpid()
        self._functions: ctypes.Array[ctypes.c_void_p]

    def call(self, function: Callable[[], _T]) -> _T:
        """Run `function` on the PKCS#11 thread and return its result.

        Raises:
            LoadedBeforeFork: the parent of this process loaded the library.
            CallHangs: a call of the library does not return.

        """
        self.check_process()
        return self.thread.call(function)

    def check_process(self) -> None:
        """Raise LoadedBeforeFork in a forked child, which has neither the thread nor sessions."""
        if os.getpid() != self._pid:
            raise LoadedBeforeFork(self.path)

    def load(self) -> None:
        """Load and initialise the library; raises ModuleMissing, ModuleDown."""
        if not self.path.is_file():
            raise ModuleMissing(self.path, "no such file")
        try:
            library = _open_library(self.path.absolute())
        except OSError as error:
            raise ModuleMissing(self.path, str(error)) from error
        if not hasattr(library, "C_GetFunctionList"):
            raise ModuleMissing(self.path, "not a PKCS#11 library", NAME_THE_MODULE)
        owner = _file_of(library.C_GetFunctionList)
        if os.path.realpath(owner or self.path) != os.path.realpath(self.path):
            self.borrowed_from = owner
        listing = ctypes.POINTER(_FunctionList)()
        code = self.thread.watch(
            "C_GetFunctionList", library.C_GetFunctionList, ctypes.byref(listing)
        )
        if code != OK:
            raise ModuleMissing(self.path, f"C_GetFunctionList answered {code:#x}")
        self._functions = listing.contents.functions
        self.reinitialise()

    def reinitialise(self) -> None:
        """End all sessions and detect slots and tokens again.

        Raises:
            ModuleDown: the library cannot be initialised again.

        """
        self.initializations += 1
        self.sessions = 0
        self.run("C_Finalize", None)  # fails if it is not initialised, which is fine
        # Only one thread calls the library, so it needs no locks. Yubico's library would keep its
        # lock after some refusals, and then hang. A library that insists on locks gets them.
        arguments = _InitializeArgs(reserved=os.fsencode(self.init_args) or None)
        code = self.run("C_Initialize", ctypes.byref(arguments) if self.init_args else None)
        if code == CANT_LOCK:
            arguments.flags = _CKF_OS_LOCKING_OK
            code = self.run("C_Initialize", ctypes.byref(arguments))
        if code != OK:
            raise ModuleDown(self.path, describe("C_Initialize", code))

    def run(self, name: str, *arguments: object) -> int:
        """Call a function of the library, and return its result."""
        return self.thread.watch(name, self.function(name), *arguments)

    def function(self, name: str, *, hold_lock: bool = False) -> Callable[..., int]:
        """Return a function of the library, which takes numbers only as ctypes.c_ulong.

        With `hold_lock`, it holds the GIL while it runs.
        """
        make = ctypes.PYFUNCTYPE if hold_lock else ctypes.CFUNCTYPE
        return make(ctypes.c_ulong)(self._address(_POSITIONS[name]))

    def _address(self, position: int) -> int:
        address = self._functions[position]
        if not address:
            raise ModuleMissing(self.path, f"function {position} of CK_FUNCTION_LIST is absent")
        return int(address)


class _Registry:
    """All modules of this process, with their common thread."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.thread: Pkcs11Thread | None = None
        self.modules: dict[Path, Module] = {}


_registry: Final = _Registry()


def get_module(path: Path, init_args: str = "") -> Module:
    """Return the process's only Module for this path; load it at first use.

    `init_args` apply from the library's next initialisation on.

    Raises:
        ModuleMissing: no such file, not loadable, or not PKCS#11.
        ModuleDown: its device or token directory is missing.
        LoadedBeforeFork: the parent of this process loaded it.

    """
    with _registry.lock:
        module = _registry.modules.get(path)
        if module is not None:
            module.check_process()
            module.init_args = init_args
            return module
        if _registry.thread is None or not _registry.thread.is_alive:
            _registry.thread = Pkcs11Thread("hsm")
        module = Module(path, _registry.thread, init_args)
        module.call(module.load)
        _registry.modules[path] = module
        return module
