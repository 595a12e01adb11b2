"""The option --workers of the demo and of chaos runs."""

import pytest

from chaos.local.workers import parse_workers, with_workers
from quorumvault_engines.inputs import InputError


def test_a_single_number_applies_to_all_seats():
    assert parse_workers("2", 3) == (2, 2, 2, 2, 2)
    assert parse_workers("1, 2,3,1,2", 3) == (1, 2, 3, 1, 2)


@pytest.mark.parametrize("text", ["", "0", "4", "1,2", "two", "²", "1,1,1,1,1,"])
def test_invalid_worker_counts_are_refused(text):
    with pytest.raises(InputError, match="with 3 shards, give a number from 1 to 3"):
        parse_workers(text, 3)


def test_an_existing_workers_setting_is_replaced():
    config = "node_id = 1\nworkers=2 # cores\n[hsm]\n"
    assert with_workers(config, 3) == "node_id = 1\nworkers=3 # cores\n[hsm]\n"
