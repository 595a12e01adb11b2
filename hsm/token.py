"""An open, logged-in session on the vault's token (keeps I9 and I11).

It finds, imports, generates and copies keys, signs with them, and stores small data objects. All of
it runs on the module's thread. An error of the device that has no class of its own becomes
HsmUnavailable or HsmRefused: the token counts as unavailable until it is opened again.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Final

from pkcs11.constants import Attribute, ObjectClass

from hsm import key_templates, slots, unwrapping, yubihsm
from hsm.calls import Calls, encode
from hsm.errors import (
    HsmRefused,
    HsmUnavailable,
    KeyAmbiguous,
    KeyExposed,
    KeyMissing,
    MechanismMissing,
    ObjectGone,
    followed_by,
)
from hsm.key_names import LABEL_PREFIX
from hsm.login import log_in
from hsm.return_codes import CHECK_POLICY

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from pkcs11.mechanisms import KeyType

    from hsm.calls import Handle, Template
    from hsm.module import Module
    from hsm.settings import HsmSettings

_TOKEN_KEYS: Final[Template] = {Attribute.CLASS: ObjectClass.SECRET_KEY, Attribute.TOKEN: True}


class OpenToken:
    """A logged-in session. It ends when its module is initialised again."""

    def __init__(
        self, module: Module, settings: HsmSettings, token: slots.Token, session: slots.Session
    ) -> None:
        self.module = module
        self.settings = settings
        self.label = settings.token_label
        self.model = token.model
        self.session = session
        self.calls = Calls(module, session.handle, token.manufacturer)
        self.sign = self.calls.signer()
        """(key, message) → HMAC-SHA-512, 64 bytes; raises HsmUnavailable."""
        self._initialization = module.initializations
        module.sessions += 1

    @property
    def is_current(self) -> bool:
        """Whether this session is still valid. Initialising the PKCS#11 library again ends it."""
        return self._initialization == self.module.initializations

    def close(self) -> None:
        """Log out and close the session, if it still exists."""
        if self.is_current:
            self.module.sessions -= 1
            self.session.close()
        self._initialization = -1

    @cached_property
    def mechanisms(self) -> frozenset[int]:
        """The mechanisms that the device lists."""
        return slots.mechanisms(self.module, self.session.slot)

    @cached_property
    def key_types(self) -> list[KeyType]:
        """The types to try for a new key; the self-test keeps only the one that works."""
        return key_templates.key_types(self.settings.key_type, self.mechanisms)

    def find_key(self, name: str) -> Handle:
        """Return the key with this name; raises KeyMissing, KeyAmbiguous, HsmUnavailable."""
        found = self.calls.find({**_TOKEN_KEYS, Attribute.LABEL: LABEL_PREFIX + name})
        if not found:
            raise KeyMissing(name, self.label)
        if len(found) > 1:
            raise KeyAmbiguous(name, self.label)
        return found[0]

    def check_protected(self, name: str, key: Handle) -> None:
        """Raise KeyExposed unless the key is sensitive and not extractable."""
        read = partial(self.calls.attribute, key)
        if not any(read(Attribute.SENSITIVE)) or read(Attribute.EXTRACTABLE) != b"\0":
            raise KeyExposed(name, self.label)

    def vault_keys(self) -> list[Handle]:
        """Return all keys on the token with the vault's prefix."""
        return [
            key
            for key in self.calls.find(_TOKEN_KEYS)
            if self.calls.attribute(key, Attribute.LABEL).startswith(LABEL_PREFIX.encode())
        ]

    def key_names(self) -> set[str]:
        """Return the names of all keys on the token with the vault's prefix."""
        labels = (self.calls.attribute(key, Attribute.LABEL) for key in self.vault_keys())
        return {label.decode(errors="replace").removeprefix(LABEL_PREFIX) for label in labels}

    def import_key(self, name: str, value: bytes, *, on_token: bool, key_id: bytes = b"") -> Handle:
        """Import a 64-byte key as sensitive and not extractable.

        If the device refuses a key in plain text, have it encrypt the key and unwrap the result.
        """
        own: Template = {
            Attribute.TOKEN: on_token,
            Attribute.LABEL: LABEL_PREFIX + name,
            Attribute.VALUE: value,
            **({Attribute.ID: key_id} if key_id else {}),
        }
        templates = list(key_templates.for_import(self.key_types))
        try:
            return self._new_key(self.calls.create, templates, own)
        except HsmRefused as refusal:
            listed = [one for one in unwrapping.MECHANISMS if one in self.mechanisms]
            if not listed:
                raise
            try:
                return self._new_key(partial(unwrapping.create, self.calls, listed), templates, own)
            except HsmUnavailable as error:  # also a vendor's own code for a refusal
                why = error.what if isinstance(error, HsmRefused) else error.why
                both = f"{refusal.what}; to unwrap the key instead, {why}"
                raise HsmRefused(both, refusal.next_step, refusal.code) from error

    def generate_key(self, name: str) -> Handle:
        """Generate a 64-byte key in the device; raises MechanismMissing, HsmUnavailable."""
        key_type = self.key_types[0]
        mechanism = self.settings.keygen_mechanism
        if mechanism is None:
            listed = [one for one in key_templates.GENERATORS[key_type] if one in self.mechanisms]
            if not listed:
                raise MechanismMissing("CKM_GENERIC_SECRET_KEY_GEN", self.label)
            mechanism = listed[0]
        return self._new_key(
            partial(self.calls.generate, mechanism),
            key_templates.for_generation(key_type),
            {Attribute.TOKEN: True, Attribute.LABEL: LABEL_PREFIX + name},
        )

    def _new_key(
        self, make: Callable[[Template], Handle], templates: Iterable[Template], own: Template
    ) -> Handle:
        """Create a key with the first template that the device accepts.

        If the device's defaults then allow the key a forbidden use, destroy it and raise
        HsmRefused.
        """
        # The keys of a stamp, which have an id, protect nothing. A module in this process keeps its
        # keys in files that the PIN opens, and signs more than twice as fast with a session copy.
        if Attribute.ID not in own and not self.module.in_process:
            templates = key_templates.locked(templates)
        template, key = key_templates.first_accepted(
            templates, lambda template: (template, make({**template, **own}))
        )
        for use in key_templates.CIPHER_USES:
            read = partial(self.calls.attribute, key, use)
            if use not in template and any(self.calls.read_back(read)):
                with followed_by(partial(self.destroy, key)):
                    raise HsmRefused(f"it makes no key with CKA_{use.name} off", CHECK_POLICY)
        return key

    def session_copy(self, key: Handle) -> Handle:
        """Copy a key into the session, where it is faster; return the key itself on an error."""
        try:
            return self.calls.copy(key, {Attribute.TOKEN: False, Attribute.MODIFIABLE: False})
        except HsmUnavailable:
            return key

    def private_objects(self, label: str | None = None) -> list[Handle]:
        """Return the data objects and secret keys that need a login: all, or those of one label."""
        private: Template = {Attribute.TOKEN: True, Attribute.PRIVATE: True}
        named: Template = {} if label is None else {Attribute.LABEL: LABEL_PREFIX + label}
        data = {Attribute.CLASS: ObjectClass.DATA, **private}
        if self.model == yubihsm.MODEL:
            # Yubico's library crashes if it compares the label of a data object that another
            # process has just destroyed. The search cannot be left out: up to version 2.4.0 it
            # stored such stamps, and only this search loads the ids of another process's keys.
            found = [one for one in self.calls.find(data) if self._has_label(one, label)]
        else:
            found = self._find_data({**data, **named})
        return found + self.calls.find({**_TOKEN_KEYS, **private, **named})

    def _find_data(self, template: Template) -> list[Handle]:
        """Find the data objects that match the template.

        A device may refuse a search by this class although it has such objects. Then search without
        the class, and leave out the keys.
        """
        with suppress(HsmRefused):
            return self.calls.find(template)
        any_class = dict(template)
        del any_class[Attribute.CLASS]
        return [one for one in self.calls.find(any_class) if not self.is_key(one)]

    def _has_label(self, handle: Handle, label: str | None) -> bool:
        """Whether the object still exists and has this label. A `label` of None matches any."""
        try:
            found = self.calls.attribute(handle, Attribute.LABEL)
        except ObjectGone:
            return False
        return label is None or found == (LABEL_PREFIX + label).encode()

    def create_data(self, label: str, value: bytes) -> None:
        """Store a private data object."""
        self.calls.create(
            {
                Attribute.CLASS: ObjectClass.DATA,
                Attribute.TOKEN: True,
                Attribute.PRIVATE: True,
                Attribute.LABEL: LABEL_PREFIX + label,
                Attribute.APPLICATION: "quorumvault",
                Attribute.VALUE: value,
            }
        )

    def is_key(self, handle: Handle) -> bool:
        """Whether an object is a secret key."""
        return self.calls.attribute(handle, Attribute.CLASS) == encode(ObjectClass.SECRET_KEY)

    def destroy(self, handle: Handle) -> None:
        """Destroy an object."""
        self.calls.destroy(handle)


def open_token(module: Module, settings: HsmSettings) -> OpenToken:
    """Find the token and log in; raises what `log_in` raises."""
    return OpenToken(module, settings, *log_in(module, settings))
