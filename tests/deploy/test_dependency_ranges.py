"""Both wheels work with the oldest and with the newest dependencies that they allow.

All other tests use the lock files. These ask the package index, so their results depend on the day.
"""

import json
import subprocess
import sys
import zipfile
from email import message_from_bytes
from importlib.metadata import distributions

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.support import ROOT
from tests.support.backup.real_servers import running
from tests.support.deploy import builds
from tests.support.docs.pages import blocks

pytestmark = [pytest.mark.search, pytest.mark.system, pytest.mark.timeout(1800)]

RESOLUTIONS = {"oldest": "lowest-direct", "newest": "highest"}
(README_TEST,) = (each for each in blocks("README.md")["Break it"] if "def test_" in each)
(TOKEN_EXAMPLE,) = blocks("docs/apps/integrate.md")["2. Sign a token"]
# Python runs this line of a .pth file at each start, so it also applies to the nodes. A warning
# counts if it names a line of our code, and not if one library merely warns of another.
OUR_WARNINGS_ARE_ERRORS = (
    "import warnings; warnings.filterwarnings("
    "'error', module=r'(__main__|chaos|cluster|hsm|node|quorumvault\\w*)\\b')\n"
)


def run(*argv, **options):
    done = subprocess.run(argv, input="", capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr


def requirements(wheel, extra):
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (each for each in archive.namelist() if each.endswith("/METADATA"))
        listed = map(Requirement, message_from_bytes(archive.read(name)).get_all("Requires-Dist"))
    return [x for x in listed if x.marker is None or x.marker.evaluate({"extra": extra})]


class Installation:
    """A new environment that has a wheel and the dependencies of one of its extras."""

    def __init__(self, folder, age, wheel, extra=""):
        self.folder, self.programs = folder, folder / "venv/bin"
        self.wanted = requirements(wheel, extra)
        uv = sys.executable, "-m", "uv", "--quiet"
        run(*uv, "venv", "--python", sys.executable, folder / "venv")
        # uv takes the oldest versions only of the packages that its command line names.
        named = [str(each).partition(";")[0] for each in self.wanted]
        options = "--python", self.programs / "python", "--resolution", RESOLUTIONS[age]
        run(*uv, "pip", "install", *options, wheel, *named)
        (packages,) = folder.glob("venv/lib/*/site-packages")
        (packages / "warnings.pth").write_text(OUR_WARNINGS_ARE_ERRORS)
        found = distributions(path=[str(packages)])
        self.versions = {canonicalize_name(each.name): each.version for each in found}
        print(self.versions)  # noqa: T201 - a failed test shows it

    def use(self, *task, server=None):
        """`server` is the installation whose command starts the vaults."""
        command = (server or self).programs / "quorumvault"
        own = {"QUORUMVAULT_COMMAND": str(command), "XDG_STATE_HOME": str(self.folder / "state")}
        program = ROOT / "tests/support/deploy/use_dependencies.py"
        (work := self.folder / task[0]).mkdir()
        run(self.programs / "python", "-I", program, *task, cwd=work, env=builds.ENVIRONMENT | own)

    def bounds_not_reached(self):
        """The lower bounds that another dependency, or the lack of such a release, makes untrue."""
        return {
            str(each): installed
            for each in self.wanted
            for bound in each.specifier
            if bound.operator == ">="
            and Version(installed := self.versions[canonicalize_name(each.name)])
            != Version(bound.version)
        }


@pytest.fixture(scope="module", params=RESOLUTIONS)
def age(request):
    return request.param


@pytest.fixture(scope="module")
def server(age, tmp_path_factory):
    return Installation(tmp_path_factory.mktemp(age), age, builds.wheel())


@pytest.fixture(scope="module")
def client_wheel(tmp_path_factory):
    return builds.client_package("wheel", tmp_path_factory.mktemp("client"))


def test_the_full_package_runs_the_sdk_the_command_line_and_a_vault(server, age):
    assert age == "newest" or not server.bounds_not_reached()
    server.use("sdk", README_TEST, TOKEN_EXAMPLE)
    server.use("command_line")
    server.use("backup", "copies", "{}")


def test_the_client_package_runs_the_sdk_and_a_backup(client_wheel, server, age, tmp_path):
    client = Installation(tmp_path, age, client_wheel, "backup")
    assert age == "newest" or not client.bounds_not_reached()
    client.use("sdk", README_TEST, TOKEN_EXAMPLE, server=server)
    client.use("backup", "copies", "{}")


@pytest.mark.parametrize(
    ("extra", "program"), [("s3", "rclone_s3"), ("sftp", "openssh"), ("webdav", "rclone_webdav")]
)
def test_each_extra_stores_and_restores_a_backup(extra, program, age, tmp_path):
    installation = Installation(tmp_path, age, builds.wheel(), extra)
    with running(program) as storage:
        url, options = storage.location("phone")
        installation.use("backup", url, json.dumps(options))
