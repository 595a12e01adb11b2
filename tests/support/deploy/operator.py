"""An ordinary user with the real sudo, who exists only in the mount namespace of each command.

That namespace also has its own /usr/local/bin, where the manual installs the command.
"""

from __future__ import annotations

import grp
import os
import shutil
import subprocess
from pathlib import Path

from tests.support.deploy.builds import ENVIRONMENT

BASH = ("/usr/bin/env", "--default-signal=INT", "/bin/bash")
"""Bash with Ctrl-C enabled, which it would otherwise ignore if the tests run in the background."""
UID = 54321
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ACCOUNTS = {
    "passwd": f"root:x:0:0::/root:/bin/bash\nada:x:{UID}:{UID}::/nonexistent:/bin/bash\n",
    "shadow": "root:*:::::::\nada:*:::::::\n",
    "sudoers": f"""Defaults env_reset, use_pty, !fqdn, !syslog, secure_path="{PATH}"
ada ALL=(ALL:ALL) NOPASSWD: ALL
""",
}
_ENTER = """for name in passwd shadow sudoers; do mount --bind "$0/etc/$name" /etc/$name; done
mount --bind /usr/local/bin "$0/programs"
mount --bind "$0/bin" /usr/local/bin
exec "$@"
"""


class Operator:
    """The user who runs a site's commands. The files of the mount namespace are in `root`."""

    def __init__(self, root: Path) -> None:
        assert shutil.which("sudo"), "these tests need sudo: deploy/system-packages.sh --release"
        self.root = root
        root.chmod(0o755)
        for name in ("etc", "bin", "programs"):
            (root / name).mkdir()
        for name, text in _ACCOUNTS.items():
            (root / "etc" / name).write_text(text)
        # The namespace hides the machine's /usr/local/bin, where Docker may be.
        docker = shutil.which("docker").replace("/usr/local/bin", f"{root}/programs")
        (root / "bin/docker").symlink_to(docker)

    def give(self, folder: Path) -> None:
        """Make the operator the owner of files that the test has put there."""
        for path in (folder, *folder.rglob("*")):
            os.lchown(path, UID, UID)

    def start(self, script: str, folder: Path, *, in_group: bool, **streams) -> subprocess.Popen:
        """Start a shell in a new session. If stdin is a terminal, it controls that session."""
        groups = f"--groups={grp.getgrnam('docker').gr_gid}" if in_group else "--clear-groups"
        enter = ["unshare", "--mount", "sh", "-ec", _ENTER, self.root]
        user = ["setpriv", f"--reuid={UID}", f"--regid={UID}", groups]
        session = ["setsid", *["--ctty"] * (streams["stdin"] != subprocess.PIPE)]
        own = {"PATH": PATH, "HOME": "/nonexistent"}
        return subprocess.Popen(
            [*enter, *session, *user, *BASH, "-ec", script],
            cwd=folder,
            env={name: ENVIRONMENT[name] for name in ("LANG", "TERM") if name in ENVIRONMENT} | own,
            stderr=subprocess.STDOUT,
            **streams,
        )
