"""Apply and the Raft host's turn must not get slower unnoticed (docs/reference/performance.md)."""

import pytest

from tools.bench import instructions

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def counts():
    return instructions.count()


@pytest.mark.parametrize("workload", ["apply", "turn"])
@pytest.mark.search
def test_instruction_counts_stay_within_ten_percent_of_the_baseline(counts, workload):
    name = instructions.interpreter()
    baseline = instructions.baselines().get(name)
    assert baseline, f"{name} has no baselines: run `make bench-baselines` on unchanged code"
    growth = counts[workload] / baseline[workload] - 1
    assert growth <= instructions.TOLERANCE, (
        f"{workload} takes {growth:.0%} more instructions; if intended, run `make bench-baselines`"
    )
