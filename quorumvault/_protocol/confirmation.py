"""What a caller of `confirmed_status` asks for. This module does not import the rest of the SDK."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class Confirmation:
    """The wish that a second data center shows the same status.

    Attributes:
        required: the call fails without it. Otherwise the call only warns.
        was_missed: a call has waited for it in vain, so further calls with this wish do not wait
            if they see the device's own registration.

    """

    required: bool
    was_missed: bool = False
