"""The vault's keys in a PKCS#11 HSM.

A node uses `Hsm`. Operators use `run_ceremony`, `init_token`, `provision` and `destroy` to set up
and retire it. A device needs random numbers, HMAC-SHA-512, and the import of secret keys.
"""

from hsm.ceremony import Ceremony, run_ceremony
from hsm.device import Hsm
from hsm.errors import HsmError
from hsm.provisioning import destroy, init_token, provision
from hsm.requests import HsmStats
from hsm.sealing import SealedContents
from hsm.settings import HsmSettings, Pin

__all__ = [
    "Ceremony",
    "Hsm",
    "HsmError",
    "HsmSettings",
    "HsmStats",
    "Pin",
    "SealedContents",
    "destroy",
    "init_token",
    "provision",
    "run_ceremony",
]
