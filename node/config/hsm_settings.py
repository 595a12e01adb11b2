"""Converts the [hsm] table of a node's configuration into the settings of its token."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from hsm.settings import HsmSettings, Pin, PinSource
from quorumvault_engines.inputs.files import read_pin

if TYPE_CHECKING:
    from node.config.node_toml import NodeConfig

REFUSAL_NAME: Final = "pin-refused"


def hsm_settings(config: NodeConfig, *, owns_data_dir: bool = False) -> HsmSettings:
    """Return the HSM settings, with the PIN from its file; raises InputError.

    A refused PIN is recorded in the data directory only if the caller sets `owns_data_dir`.
    """
    return HsmSettings(
        config.hsm.module,
        config.hsm.token_label,
        Pin(read_pin(config.hsm.pin_file, "hsm.pin_file")),
        token_serial=config.hsm.token_serial,
        init_args=config.hsm.init_args,
        key_type=config.hsm.key_type,
        stamp_storage=config.hsm.stamp_storage,
        pin_source=PinSource(config.hsm.pin_file, config.data_dir / REFUSAL_NAME, owns_data_dir),
    )
