"""The schedule files of earlier releases still name the same faults at the same times.

tests/support/chaos/make_released_schedules.py describes the data.
"""

import json

import msgspec
import pytest

from chaos.faults import Schedule
from chaos.notation import read_schedule
from tests.support import ROOT
from tests.support.releases import folder_name, since


@pytest.mark.parametrize("name", ["manual.txt", "saved.txt", "by-hand.txt", "every-kind.txt"])
@pytest.mark.parametrize("release", since("0.8.0"))
def test_a_schedule_has_the_faults_that_its_release_read(release, name):
    folder = ROOT / "tests/support/chaos" / folder_name(release)
    faults = json.loads((folder / "faults.json").read_text())[name]
    assert read_schedule((folder / name).read_text(), name) == msgspec.convert(faults, Schedule)
