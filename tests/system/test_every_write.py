"""A node serves again after a kill, or a full disk, at any call that changes one of its files.

Each test plays its episode once to list these calls, and then once more for each call and fault.
`pytest -s` shows how many there are.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing

import pytest

from tests.support.abilities import needs_root
from tests.support.system.interruptions import InterruptedVault
from tests.support.write_faults import SYNCS, kill, no_space

pytestmark = [pytest.mark.system, needs_root]

WHOLE = (pytest.mark.search, pytest.mark.timeout(8 * 3600))


def cases(*sampled):
    """All calls with both faults for the search, and one call with the sampled fault for CI."""
    return pytest.mark.parametrize(
        ("fault", "is_whole"),
        [
            *(pytest.param(each, False, id=f"{each.__name__}-sample") for each in sampled),
            pytest.param(kill, True, id="kill-whole", marks=WHOLE),
            pytest.param(no_space, True, id="no_space-whole", marks=WHOLE),
        ],
    )


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    root = tmp_path_factory.mktemp("every-write")
    with closing(InterruptedVault(root, wan="none", shards=1)) as made:
        made.kill(4, 5)
        yield made


def distinct(points, fault):
    """Leave out the calls that can only repeat the result of an earlier one."""
    for before, point in zip([None, *points], points, strict=False):
        same_files = fault is kill and before is not None and before.call in SYNCS
        leaves_no_file = point.path.endswith("(deleted)") and point.number > 1  # doctor's disk test
        if not same_files and not leaves_no_file:
            yield point


def sweep(vault, episode, fault, is_whole):
    began = time.monotonic()
    points = list(distinct(vault.play(episode).points, fault))
    if not is_whole:  # SoftHSM has just emptied this file, and it is its last write.
        name = "*.object" if episode is InterruptedVault.stamp else "token.object"
        points = [each for each in points if each[:2] == ("write", f"tokens/*/{name}")][-1:]
    missed = []
    for point in points:
        try:
            if not vault.play(episode, point, fault).was_injected:
                missed.append(point)
        except AssertionError as error:
            error.add_note(f"{fault.__name__} at {point}; the log:\n{vault.node.log.read_text()}")
            raise
    figures = f"{len(points) - len(missed)} of {len(points)}, {time.monotonic() - began:.0f} s"
    sys.stdout.write(f"\n{episode.__name__}, {fault.__name__}: {figures}; missed {missed}\n")
    # The numbers of batches and elections depend on timing, so a run may have fewer calls.
    assert points
    assert [each for each in missed if each.number == 1 or "token.object" in each.path] == []


@cases()
def test_a_first_start_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.first_start, fault, is_whole)


@cases(kill)
def test_a_later_start_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.later_start, fault, is_whole)
    if not is_whole:
        assert 'it was repaired","event":"hsm back","level":"warning"' in vault.node.log.read_text()


@cases(no_space)
def test_a_stamp_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.stamp, fault, is_whole)


@cases(no_space)
def test_the_login_after_the_hsm_was_away_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.login_after_the_hsm_was_away, fault, is_whole)


@cases(kill)
def test_doctor_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.doctor, fault, is_whole)


@cases(kill)
def test_a_change_of_the_pin_can_be_interrupted(vault, fault, is_whole):
    sweep(vault, InterruptedVault.change_of_the_pin, fault, is_whole)
