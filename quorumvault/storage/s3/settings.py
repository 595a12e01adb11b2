"""Turns the options of an S3 storage into botocore's arguments.

The options have the names that they have in fsspec, and saved profiles hold them.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from botocore import UNSIGNED
from botocore.config import Config

from quorumvault.storage.time_limits import CONNECT_S

if TYPE_CHECKING:
    from collections.abc import Mapping

MAX_IDLE_CONNECTIONS: Final = 32  # for the transfers and the small requests that run beside them
_CLIENT_ARGUMENTS: Final = {
    "endpoint_url": "endpoint_url",
    "key": "aws_access_key_id",
    "username": "aws_access_key_id",
    "secret": "aws_secret_access_key",
    "password": "aws_secret_access_key",
    "token": "aws_session_token",
}
_OTHER_OPTIONS: Final = frozenset({
    "profile", "anon", "use_ssl", "requester_pays", "client_kwargs", "config_kwargs",
    "s3_additional_kwargs",
})  # fmt: skip
_WITHOUT_EFFECT: Final = frozenset({
    "asynchronous", "cache_regions", "default_block_size", "default_cache_type",
    "default_fill_cache", "fixed_upload_size", "listings_expiry_time", "local_expiry_check",
    "max_concurrency", "max_paths", "skip_instance_cache", "use_listings_cache", "version_aware",
    "connector_args", "warm_up_loader_caches",  # in `config_kwargs`
})  # fmt: skip
"""The fsspec options that are accepted but ignored. They tune caches and transfers that this
storage does not have, and its upload parts have a fixed size."""


@dataclass(frozen=True, slots=True, repr=False)
class Settings:
    """How to reach a bucket.

    Attributes:
        profile: of the AWS configuration; None for the default one.
        client: the arguments of `Session.create_client`.
        parameters: added to each request that takes them, such as `StorageClass`.
        idle_s: seconds for which a connection may move no bytes.

    """

    profile: str | None
    client: dict[str, Any]
    parameters: dict[str, Any]
    idle_s: float


def read_settings(given: Mapping[str, object], call_s: float) -> Settings:
    """Read the options; raises TypeError, ValueError or an error of botocore for a wrong one."""
    options = _effective({**_fsspec_defaults(), **given})
    if unknown := options.keys() - _CLIENT_ARGUMENTS.keys() - _OTHER_OPTIONS:
        names = ", ".join(sorted(unknown))
        raise ValueError(f"S3 has no option {names}; see docs/backup/storage.md")
    for first, second in (("key", "username"), ("secret", "password")):
        if options.get(first) and options.get(second):
            raise ValueError(f"give either {first} or {second}, not both")

    tuning = options.get("config_kwargs")
    config: dict[str, Any] = {
        "retries": {"total_max_attempts": 1},  # `Calls` has its own retries
        "connect_timeout": min(CONNECT_S, call_s),
        "read_timeout": call_s,
        "max_pool_connections": MAX_IDLE_CONNECTIONS,
        "response_checksum_validation": "when_required",  # the readers authenticate each object
        **_effective(tuning if isinstance(tuning, dict) else {}),
        **({"signature_version": UNSIGNED} if options.get("anon") else {}),
    }
    client = {"use_ssl": options.get("use_ssl", True), **_object(options, "client_kwargs")}
    client |= {new: options[old] for old, new in _CLIENT_ARGUMENTS.items() if options.get(old)}
    # An unset shell variable must not send the backups to AWS, or turn off the certificate check.
    for name in ("endpoint_url", "verify"):
        if "" in (options.get(name), client.get(name)):
            raise ValueError(f"{name} is empty; give it a value, or leave it out")
    parameters = _object(options, "s3_additional_kwargs")
    if options.get("requester_pays"):
        parameters["RequestPayer"] = "requester"
    client["config"] = Config(**config)
    return Settings(options.get("profile"), client, parameters, float(config["read_timeout"]))


def _effective(options: Mapping[str, object]) -> dict[str, Any]:
    return {
        name: value
        for name, value in options.items()
        if value is not None and name not in _WITHOUT_EFFECT
    }


def _object(options: Mapping[str, object], name: str) -> dict[str, Any]:
    value = options.get(name) or {}
    if not isinstance(value, dict):
        raise TypeError(f"{name} must be a JSON object, as in {name}:={{…}}")
    return dict(value)


def _fsspec_defaults() -> dict[str, object]:
    """The options in fsspec's own configuration, which applies to every remote storage.

    It may name the server, so ignoring it would send backups elsewhere. fsspec loads slowly, and
    is imported only if it has a configuration.
    """
    has_variables = any(name.startswith("FSSPEC_") for name in os.environ)
    if not (has_variables or os.path.isdir(os.path.expanduser("~/.config/fsspec"))):  # noqa: PTH111, PTH112 - they work without a home folder
        return {}
    from fsspec.config import conf  # noqa: PLC0415

    return {**conf.get("s3", {}), **conf.get("s3a", {})}
