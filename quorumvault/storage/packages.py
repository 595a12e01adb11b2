"""Checks that the optional package of a remote storage is installed, and says how to install it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault.storage.errors import StorageError

if TYPE_CHECKING:
    from quorumvault.storage.urls import StorageUrl

S3: Final = frozenset({"s3", "s3a"})
SFTP: Final = frozenset({"sftp", "ssh"})
_PACKAGES: Final = {
    **dict.fromkeys(S3, "'botocore>=1.41,<1.46' 'urllib3>=2,<3'"),
    **dict.fromkeys(SFTP, "'paramiko>=5.1,<6'"),
    **dict.fromkeys(("gs", "gcs"), "gcsfs"),
    **dict.fromkeys(("az", "abfs", "abfss"), "adlfs"),
    "webdav": "'webdav4[fsspec]>=0.10'",
    "smb": "smbprotocol",
    "dropbox": "dropboxdrivefs",
    "oci": "ocifs",
}


def require_package(location: StorageUrl) -> None:
    """Raise `StorageError` if the protocol is unknown, or its package is missing."""
    protocol = location.protocol
    try:
        if protocol in S3:
            import botocore.session  # noqa: F401, PLC0415
        else:
            from fsspec import get_filesystem_class  # noqa: PLC0415 - it loads slowly

            get_filesystem_class(protocol)
    except ImportError as error:
        package = _PACKAGES.get(protocol)
        hint = f"pip install {package}" if package else location.redact(str(error))
        raise StorageError(
            f"{location.safe_url} needs a package that is not installed: {hint}"
        ) from error
    except ValueError as error:
        raise StorageError(
            f"{location.safe_url}: unknown protocol {protocol}://; docs/backup/storage.md lists the"
            " supported ones"
        ) from error
