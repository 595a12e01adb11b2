"""Removes what a failed command has created on a token, and names what it could not remove.

The first error is always the one to report. An error of the clean-up is mostly its consequence.
"""

from __future__ import annotations

from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from hsm.errors import HsmError
from hsm.key_names import LABEL_PREFIX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from hsm.calls import Handle
    from hsm.token import OpenToken


class Created:
    """Tracks the objects that one command has created on a token, by their names."""

    def __init__(self) -> None:
        self._handles: dict[str, Handle | None] = {}
        """The handles of the created objects, by name. None means that all objects of that name
        must be removed."""
        self._earlier: set[Handle] = set()
        """Objects that had one of these names before this command used it."""
        self._left: list[str] = []

    @property
    def labels(self) -> list[str]:
        """The labels of all objects that were not certainly removed. Any thread may read it."""
        names = dict.fromkeys([*self._left, *self._handles.copy()])
        return [LABEL_PREFIX + name for name in names]

    def claim(self, name: str) -> None:
        """Treat every object of this name as created by this command.

        Call this before creating the object, because even a call that fails may create one.
        """
        self._handles[name] = None

    def add(self, token: OpenToken, name: str, create: Callable[[], Handle]) -> Handle:
        """Create one object and remember it. An earlier object of this name is never removed."""
        self._earlier.update(token.private_objects(name))
        self.claim(name)
        handle = self._handles[name] = create()
        return handle

    def remove(self, token: OpenToken, name: str) -> None:
        """Try to destroy each object of this name, and then raise the first HsmError."""
        known, failures = self._handles[name], []
        try:
            handles = {*token.private_objects(name)} - self._earlier if known is None else {known}
        except HsmError as error:
            handles, failures = set(), [error]
        for handle in handles:
            try:
                token.destroy(handle)
            except HsmError as error:
                failures.append(error)
        if failures:
            self._left.append(name)  # A second search would miss an object that is half destroyed.
        del self._handles[name]
        if failures:
            raise failures[0]

    @contextmanager
    def undone_on_error(self, token: OpenToken) -> Iterator[None]:
        """Remove all objects if the `with` block fails, in the order of their creation."""
        try:
            yield
        except Exception:
            for name in list(self._handles):
                with suppress(HsmError):
                    self.remove(token, name)
            raise
