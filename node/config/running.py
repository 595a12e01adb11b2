"""The configuration that a node runs with: its settings and its TLS files."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from node.config import effective, public_certificate, tls_files
from node.config.effective import Loaded

if TYPE_CHECKING:
    from pathlib import Path

    from node.config.public_certificate import PublicCertificate
    from node.config.tls_files import TlsPair


@dataclass(frozen=True, slots=True)
class RunningConfig(Loaded):
    """The configuration in use, with the content of its TLS files."""

    pair: TlsPair
    public: PublicCertificate | None
    refusal: str = ""
    """Why the node refused a change in its configuration file and started without it; empty if it
    uses the whole file."""


def read_config(path: Path) -> RunningConfig:
    """Read the TOML file, apply the environment variables, and read the TLS files that it names.

    Raises:
        ConfigError: a file cannot be read, or the configuration is invalid.

    """
    loaded = effective.load(path)
    config = loaded.config
    pair = tls_files.read(config.tls.files)
    return RunningConfig(config, loaded.settings, pair, public_certificate.read(config, pair.own))
