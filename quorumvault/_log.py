"""The logger of the SDK."""

import logging
from typing import Final

log: Final = logging.getLogger("quorumvault")
