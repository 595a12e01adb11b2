"""The PKCS#11 calls of one session. A busy device is asked again after a pause.

A call that changes the token may have taken effect although it failed, so its effect is checked
before it is repeated.
"""

from __future__ import annotations

import ctypes
from ctypes import byref, c_ulong
from typing import TYPE_CHECKING, Final, NewType, TypeAlias, TypeVar

from pkcs11.constants import Attribute, ObjectClass
from pkcs11.mechanisms import Mechanism

from hsm import return_codes as codes
from hsm.errors import HsmRefused, HsmUnavailable, KeyMissing, StampMissing
from hsm.pkcs11_thread import STUCK_S
from hsm.prf import PRF_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from hsm.module import Module

_T = TypeVar("_T")
Handle = NewType("Handle", int)
Template: TypeAlias = "Mapping[Attribute, int | str | bytes]"

PAUSE_FIRST_S: Final = 0.002
PAUSE_MOST_S: Final = 0.2
MAX_ATTRIBUTE_BYTES: Final = 8192
"""The largest attribute value that is read from the HSM. It is twice the size of the largest
stamp."""
_HANDLES_PER_CALL: Final = 64


class _TypedValue(ctypes.Structure):
    """CK_ATTRIBUTE and CK_MECHANISM, which have the same layout."""

    _fields_ = (("type", c_ulong), ("value", ctypes.c_char_p), ("length", c_ulong))


def encode(value: int | str | bytes) -> bytes:
    """Return the value of an attribute as PKCS#11 has it in memory."""
    if isinstance(value, bool):
        return bytes([value])
    if isinstance(value, int):
        return bytes(c_ulong(value))
    return value.encode() if isinstance(value, str) else value


def _mechanism(number: int, parameter: bytes = b"") -> object:
    return byref(_TypedValue(number, parameter or None, len(parameter)))


def _pack(template: Template) -> tuple[ctypes.Array[_TypedValue], c_ulong]:
    values = {name: encode(value) for name, value in template.items()}
    items = [_TypedValue(name, value, len(value)) for name, value in values.items()]
    return (_TypedValue * len(items))(*items), c_ulong(len(items))


class Calls:
    """The PKCS#11 calls of one session, to be made only on the module's thread.

    All methods raise HsmUnavailable or HsmRefused.
    """

    def __init__(self, module: Module, session: int, manufacturer: str) -> None:
        self._module = module
        self._session = c_ulong(session)
        self._clock = module.thread.clock
        self._fresh_until = 0.0
        self._busy_creating = codes.BUSY_CREATING.get(manufacturer, set(codes.BUSY))

    def random(self, count: int) -> bytes:
        """Return `count` random bytes."""
        out = ctypes.create_string_buffer(count)
        codes.check("C_GenerateRandom", self._repeat("C_GenerateRandom", out, c_ulong(count)))
        return out.raw

    def attribute(self, handle: Handle, name: Attribute) -> bytes:
        """Return an attribute; empty if the object lacks it, or it exceeds MAX_ATTRIBUTE_BYTES."""
        # NSS returns a number correctly only into a buffer of exactly its size.
        size = ctypes.sizeof(c_ulong) if name == Attribute.CLASS else MAX_ATTRIBUTE_BYTES
        out = ctypes.create_string_buffer(size)
        for _ in self._tries("C_GetAttributeValue"):
            item = _TypedValue(name, ctypes.addressof(out), len(out))
            code = self._once("C_GetAttributeValue", c_ulong(handle), byref(item), c_ulong(1))
            if code not in codes.BUSY_READING:
                break
        if code in (codes.ATTRIBUTE_TYPE_INVALID, codes.BUFFER_TOO_SMALL):
            return b""
        codes.check("C_GetAttributeValue", code)
        return out.raw[: item.length]

    def find(self, template: Template) -> list[Handle]:
        """Return the matching objects. A failed search starts over: it may have skipped some.

        Name a class, unless the device refuses it. Without one, Yubico's library crashes if another
        process destroys an object during the search.
        """
        out, count = (c_ulong * _HANDLES_PER_CALL)(), c_ulong()
        arguments = (out, c_ulong(len(out)), byref(count))
        for _ in self._tries("C_FindObjects"):
            codes.check("C_FindObjectsInit", self._repeat("C_FindObjectsInit", *_pack(template)))
            found: list[Handle] = []
            while (code := self._once("C_FindObjects", *arguments)) == codes.OK and count.value:
                found += map(Handle, out[: count.value])
            self._repeat("C_FindObjectsFinal")
            if code not in codes.BUSY:
                break
        codes.check("C_FindObjects", code)
        return found

    def create(self, template: Template) -> Handle:
        """Create an object."""
        return self._add("C_CreateObject", template)

    def generate(self, mechanism: int, template: Template) -> Handle:
        """Generate a key."""
        return self._add("C_GenerateKey", template, _mechanism(mechanism))

    def encrypt(self, mechanism: int, iv: bytes, key: Handle, value: bytes) -> bytes:
        """Encrypt a short value in one part."""
        out, start = ctypes.create_string_buffer(MAX_ATTRIBUTE_BYTES), _mechanism(mechanism, iv)
        for _ in self._tries("C_Encrypt"):
            codes.check("C_EncryptInit", self._repeat("C_EncryptInit", start, c_ulong(key)))
            size = c_ulong(len(out))
            code = self._once("C_Encrypt", value, c_ulong(len(value)), out, byref(size))
            if code not in codes.BUSY:
                break
        codes.check("C_Encrypt", code)
        return out.raw[: size.value]

    def unwrap(
        self, mechanism: int, iv: bytes, key: Handle, wrapped: bytes, template: Template
    ) -> Handle:
        """Create a key from its encrypted value."""
        first = (_mechanism(mechanism, iv), c_ulong(key), wrapped, c_ulong(len(wrapped)))
        return self._add("C_UnwrapKey", template, *first)

    def _add(self, function: str, template: Template, *first: object) -> Handle:
        is_data = template[Attribute.CLASS] == ObjectClass.DATA
        content = Attribute.VALUE if is_data else Attribute.ID
        identity = (Attribute.CLASS, Attribute.TOKEN, Attribute.LABEL, content)
        search = {name: template[name] for name in identity if name in template}
        out = c_ulong()
        for repeated in self._tries(function):
            if repeated and (found := self.find(search)):
                return found[0]
            code = self._once(function, *first, *_pack(template), byref(out))
            if code not in self._busy_creating:
                break
        codes.check(function, code)
        self._fresh_until = self._clock.now() + STUCK_S
        return Handle(out.value)

    def read_back(self, read: Callable[[], _T]) -> _T:
        """Call `read`, and retry it on failure if an object was created less than STUCK_S ago.

        A cluster like AWS CloudHSM may send a call to an HSM that does not have the new object yet.
        """
        for _ in self._pauses(self._fresh_until):
            try:
                return read()
            except HsmRefused:
                raise
            except (HsmUnavailable, KeyMissing, StampMissing) as error:
                last = error
        raise last

    def copy(self, handle: Handle, changes: Template) -> Handle:
        """Copy an object; not repeated."""
        out = c_ulong()
        code = self._once("C_CopyObject", c_ulong(handle), *_pack(changes), byref(out))
        codes.check("C_CopyObject", code)
        return Handle(out.value)

    def destroy(self, handle: Handle) -> None:
        """Destroy an object."""
        for repeated in self._tries("C_DestroyObject"):
            code = self._once("C_DestroyObject", c_ulong(handle))
            if repeated and code == codes.OBJECT_HANDLE_INVALID:
                return
            if code not in codes.BUSY:
                break
        codes.check("C_DestroyObject", code)

    def set_pin(self, old: bytes, new: bytes) -> None:
        """Change the user's PIN; not repeated, because `old` may be wrong the second time."""
        code = self._once("C_SetPIN", old, c_ulong(len(old)), new, c_ulong(len(new)))
        codes.check("C_SetPIN", code)

    def signer(self) -> Callable[[Handle, bytes], bytes]:
        """Return a function that computes HMAC-SHA-512: (key, message) → 64 bytes.

        The function holds the GIL if the module computes within this process, because regaining the
        GIL from a busy event loop takes milliseconds. With any other module it does not, because a
        call that hangs while holding the GIL would stop the whole node.
        """
        hold_lock = self._module.in_process
        sign_init = self._module.function("C_SignInit", hold_lock=hold_lock)
        sign = self._module.function("C_Sign", hold_lock=hold_lock)
        session, watch = self._session, self._module.thread.watch
        mechanism = _mechanism(Mechanism.SHA512_HMAC)
        out = ctypes.create_string_buffer(PRF_BYTES)
        handle, length, size = c_ulong(), c_ulong(), c_ulong()
        size_ref = byref(size)

        def once(message: bytes) -> int:
            size.value = PRF_BYTES
            code = watch("C_SignInit", sign_init, session, mechanism, handle)
            return code or watch("C_Sign", sign, session, message, length, out, size_ref)

        def hmac_sha512(key: Handle, message: bytes) -> bytes:
            handle.value, length.value = key, len(message)
            if code := once(message):
                for repeated in self._tries("C_Sign"):
                    if repeated:
                        code = once(message)  # a failed C_Sign has ended its operation
                    if code not in codes.BUSY:
                        break
                codes.check("C_Sign", code)
            self._module.thread.progress()
            if size.value != PRF_BYTES:
                raise HsmUnavailable(f"C_Sign returned {size.value} bytes")
            return out.raw

        return hmac_sha512

    def _once(self, function: str, *arguments: object) -> int:
        code = self._module.run(function, self._session, *arguments)
        if code == codes.OK:
            self._module.thread.progress()
        return code

    def _repeat(self, function: str, *arguments: object) -> int:
        for _ in self._tries(function):
            if (code := self._once(function, *arguments)) not in codes.BUSY:
                break
        return code

    def _tries(self, function: str) -> Iterator[bool]:
        """Yield once for each try, like `_pauses`, and raise HsmUnavailable after STUCK_S."""
        yield from self._pauses(self._clock.now() + STUCK_S)
        raise HsmUnavailable(
            f"{function} has failed for {STUCK_S:.0f} s: the device is busy or faulty"
        )

    def _pauses(self, deadline: float) -> Iterator[bool]:
        """Yield once for each try until `deadline`, with ever longer pauses in between.

        The value is False for the first try, and True for each repetition.
        """
        pause_s = PAUSE_FIRST_S
        yield False
        while self._clock.now() + pause_s < deadline:
            self._module.thread.pause(pause_s)
            pause_s = min(pause_s * 2, PAUSE_MOST_S)
            yield True
