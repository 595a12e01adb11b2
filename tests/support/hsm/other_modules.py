"""The PKCS#11 modules beside SoftHSM: NSS, p11-kit, Yubico's, Kryoptic and vendor_module.c."""

from __future__ import annotations

import ctypes
import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pkcs11
from pkcs11 import _pkcs11

from chaos.local.cluster import softhsm_module
from hsm import HsmSettings, Pin, init_token, slots
from hsm.module import get_module
from tests.support.hsm import yubihsm_device
from tests.support.waiting import wait_until

SOFTHSM = softhsm_module()
KRYOPTIC = Path("/usr/local/lib/quorumvault-kryoptic/libkryoptic_pkcs11.so")
BUSY, DEVICE_ERROR, NOT_PERMITTED, WRITE_PROTECTED = 0x6, 0x30, 0x68, 0xE2
ALWAYS = 1 << 30
_outside_libraries = []
"""References to the loaded libraries, because a session does not keep its library alive."""


def outside_session(token) -> pkcs11.Session:
    """Open a python-pkcs11 session that shares a token's login. Use it on the token's thread."""
    loader = _pkcs11.lib
    library = loader.__new__(loader, str(token.module.path))  # __init__ would call C_Initialize
    _outside_libraries.append(library)
    (slot,) = [one for one in library.get_slots() if one.slot_id == token.session.slot]
    return slot.get_token().open(rw=True)


def run_python(settings: HsmSettings, expression: str) -> str:
    """Evaluate an expression of `token` and `stamps` in another process, and return it as text."""
    script = (
        "import hsm, pathlib, sys; from hsm import provisioning, stamps\n"
        "module, label, pin, init_args = sys.argv[1:]\n"
        "settings = hsm.HsmSettings(pathlib.Path(module), label, hsm.Pin(pin), init_args)\n"
        f"print(provisioning.with_token(settings, lambda token: {expression}))"
    )
    token = [settings.module, settings.token_label, settings.pin.reveal(), settings.init_args]
    return subprocess.check_output([sys.executable, "-c", script, *token], text=True).strip()


def _libraries(name: str) -> list[Path]:
    """Find a file in the library folders of Debian and of Fedora."""
    return [*Path("/usr/lib").glob(f"*-linux-*/{name}"), *Path("/usr/lib64").glob(name)]


def nss_token(folder: Path, label: str, pin: str) -> HsmSettings:
    """Create an empty NSS database with a password, as `certutil -N` does."""
    found = _libraries("libsoftokn3.so") + _libraries("nss/libsoftokn3.so")  # not Firefox's copy
    assert found, "NSS is missing: run deploy/system-packages.sh --test"
    folder.mkdir()
    init_args = f"configdir='sql:{folder}' dbTokenDescription='{label}'"
    module = get_module(found[0], init_args)

    def set_password() -> None:
        module.reinitialise()
        slots.set_user_pin(module, slots.tokens(module, label)[0].slot, "", pin)

    module.call(set_password)
    return HsmSettings(found[0], label, Pin(pin), init_args)


def yubico_libraries() -> Path:
    """Return the folder that LD_LIBRARY_PATH must name in a process that uses a YubiHSM."""
    found = list(Path("/usr/local/lib/quorumvault-yubihsm/usr/lib").glob("*-linux-*"))
    assert found, "Yubico's library is missing: run deploy/system-packages.sh --hsms"
    return found[0]


def yubihsm_token(*devices: yubihsm_device.YubiHsm) -> HsmSettings:
    """Return the settings for simulated devices, and let this process find Yubico's libraries."""
    folder = yubico_libraries()
    for name in ("libyubihsm.so.2", "libyubihsm_http.so.2"):
        ctypes.CDLL(str(folder / name))
    connectors = " ".join(f"connector={device.url}" for device in devices)
    module = folder / "pkcs11/yubihsm_pkcs11.so"
    return HsmSettings(module, "YubiHSM", Pin(yubihsm_device.PIN), f"{connectors} noproxy=*")


def kryoptic_configuration(folder: Path) -> Path:
    """Write the file for KRYOPTIC_CONF, which gives Kryoptic one blank token."""
    assert KRYOPTIC.exists(), "Kryoptic is missing: run deploy/system-packages.sh --hsms"
    path = folder / "kryoptic.conf"
    path.write_text(f'[[slots]]\nslot = 1\ndbtype = "sqlite"\ndbargs = "{folder}/kryoptic.sql"\n')
    return path


def kryoptic_token(label: str, pin: str) -> HsmSettings:
    """Initialise the token that KRYOPTIC_CONF names."""
    init_token(KRYOPTIC, token_label=label, so_pin=Pin("officer-pin"), pin=Pin(pin))
    return HsmSettings(KRYOPTIC, label, Pin(pin))


class VendorModule:
    """Compiles vendor_module.c, and controls its faults in this process."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "vendor-softhsm.so"
        source = Path(__file__).with_name("vendor_module.c")
        options = ["-shared", "-fPIC", "-I/usr/include/p11-kit-1", f'-DSOFTHSM="{SOFTHSM}"']
        command = ["cc", *options, "-o", self.path, source, "-ldl"]
        subprocess.run(command, check=True)
        self._library = ctypes.CDLL(str(self.path))

    def __getitem__(self, name: str) -> int:
        return ctypes.c_long.in_dll(self._library, name).value

    def __setitem__(self, name: str, value: int) -> None:
        ctypes.c_long.in_dll(self._library, name).value = value

    def fail(
        self, function: str, code: int, count: int = 1, *, skip: int = 0, late: bool = False
    ) -> None:
        """Fail `count` calls after `skip` good ones. With `late`, they take effect first."""
        (ctypes.c_char * 32).in_dll(self._library, "fail_name").value = function.encode()
        self["fail_code"], self["fail_skip"], self["fail_late"] = code, skip, late
        self["fail_count"] = count

    def hang(self, function: str) -> None:
        """Let the next call of this function wait until `heal`."""
        (ctypes.c_char * 32).in_dll(self._library, "hang_name").value = function.encode()
        self["hang"] = 1

    def heal(self) -> None:
        for name in ("fail_count", "lag", "hang", "unwraps", "sign_ms"):
            self[name] = 0


class P11KitServer:
    """Offers one SoftHSM token on a socket while the `with` block runs; it can be entered again.

    It loads only SoftHSM. p11-kit's proxy module would load every module of the machine.
    """

    def __init__(self, path: Path, label: str) -> None:
        found = _libraries("pkcs11/p11-kit-client.so")
        assert found, "p11-kit is missing: run deploy/system-packages.sh --test"
        self.client, self.address = found[0], f"unix:path={path}"
        self._socket, self._label = path, label

    def __enter__(self) -> None:
        command = ["p11-kit", "server", "--foreground", "--name", self._socket]
        command += ["--provider", SOFTHSM, f"pkcs11:token={self._label}"]
        self._process = subprocess.Popen(command, stdout=subprocess.DEVNULL, process_group=0)
        wait_until(self._listens)

    def __exit__(self, *_error: object) -> None:
        os.killpg(self._process.pid, signal.SIGKILL)  # each client has a process of its own
        self._process.wait()

    def _listens(self) -> bool:
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(str(self._socket)) == 0
