"""Writes `sites.tar.xz`: five Compose sites and their coordinator, installed by a release's manual.

    export PYTHONPATH=RELEASE_CHECKOUT/deploy
    RELEASE_CHECKOUT/.venv/bin/python -P tests/support/deploy/make_released_sites.py FOLDER

It imports that release's modules, and builds its image. The file `files/key` has the key of the one
account. Never make the data again to get a test to pass. All its keys are for tests only.
"""

from __future__ import annotations

import sys
import tarfile
from pathlib import Path

from tests.deploy.test_site import INSTALL_SEAT, PROVISION, START, create, record
from tests.support.deploy.compose_stack import SEATS
from tests.support.deploy.sites import own_sites


def main(folder: Path) -> None:
    with own_sites() as sites:
        create(sites)
        for seat in SEATS:
            sites.prepare(seat)
            sites.at(seat, INSTALL_SEAT)
            sites.at(seat, PROVISION, sites.words(seat))
            sites.at(seat, START)
        sites.wait_until_healthy()
        record(sites, "register")
        for seat in SEATS:
            sites.at(seat, "docker compose down")
        with tarfile.open(folder / "sites.tar.xz", "x:xz") as archive:
            archive.add(sites.root, ".")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
