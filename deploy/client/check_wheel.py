"""Checks an installed client on a system that has no vault. Run it with `python -I`."""

import os
from io import BytesIO

import quorumvault
from quorumvault._internal import password_bytes
from quorumvault.file_encryption import decrypt_file, encrypt_file
from quorumvault_engines import _engines

for name in quorumvault.__all__:
    getattr(quorumvault, name)

# A registration and a login, at a vault that has one seat.
seat = (1, 1, 1, [(b"\x01", os.urandom(64))])
private, public = _engines.opaque_derive_key_pair(os.urandom(32))
composed, decomposed = password_bytes("K\u00f6ln"), password_bytes("Ko\u0308ln")
state, request = _engines.opaque_registration_start(composed)
response = _engines.opaque_registration_response(_engines.threshold_share(*seat, request), public)
record, registered, _ = _engines.opaque_registration_finish(state, composed, response)
state, ke1 = _engines.opaque_login_start(decomposed)
ke2 = _engines.opaque_ke2(ke1, record, _engines.threshold_share(*seat, ke1[:32]), private, public)
recovered, _ = _engines.opaque_login_finish(state, decomposed, ke2)

encrypted, decrypted = BytesIO(), BytesIO()
encrypt_file(registered[:32], BytesIO(b"the chat"), encrypted)
decrypt_file(recovered[:32], BytesIO(encrypted.getvalue()), decrypted)
if decrypted.getvalue() != b"the chat":
    raise SystemExit("the decrypted file differs")
