"""Which chunks a device shares with others, who may be offline."""

from __future__ import annotations

import pytest

from tests.support.backup.interleaved import KEYS, ThreeDevices, new_home

KEEP = {"keep_days": 30}


@pytest.fixture
def home(workdir):
    with new_home(workdir) as home:
        yield home


def copies(home: ThreeDevices, content: str) -> int:
    return sum(KEYS.chunk_id(content.encode()).hex() in name for name in home.provider.objects)


EARLIER = {
    "the newest backup of another device": (1, "laptop:letter laptop:video"),
    "an older backup of another device": (2, "laptop:video laptop:letter"),
    "older backups of two other devices": (2, "laptop:video tablet:video laptop:a tablet:b"),
    "an older one of one device, the newest of another": (1, "laptop:video tablet:video laptop:a"),
    "an older backup of its own": (1, "phone:video phone:letter"),
    "older backups of its own and of another": (1, "laptop:video phone:video laptop:a phone:b"),
}


@pytest.mark.parametrize("case", EARLIER)
def test_a_chunk_is_uploaded_again_only_if_others_are_about_to_expire_it(home, case):
    expected, backups = EARLIER[case]
    for device, content in (each.split(":") for each in backups.split()):
        getattr(home, device).back_up(content, **KEEP)
    for _ in range(2):
        home.phone.back_up("video", **KEEP)
        assert copies(home, "video") == expected
    assert home.contents("phone")[0] == "video"


@pytest.mark.slow
@pytest.mark.parametrize("deleted_days_ago", [0, 1, 5])
def test_a_device_may_be_offline_for_as_long_as_it_keeps_its_backups(home, deleted_days_ago):
    keep_days = 6
    home.laptop.back_up("video", keep_days=keep_days)
    home.laptop.nights(deleted_days_ago, "letter", keep_days=keep_days)
    work_apart(home, keep_days + 3, keep_days)
    assert home.contents("phone") == ["video"]


@pytest.mark.slow
@pytest.mark.parametrize(("nights", "is_kept"), [(3, True), (5, False)])
def test_the_limit_is_three_days_for_data_that_no_backup_has(home, nights, is_kept):
    """Such a chunk must be reused, because it looks like the upload of an interrupted backup."""
    home.laptop.back_up("letter", **KEEP)
    run = home.tablet.start("video").pause_before("put", "manifests")
    run.kill()
    work_apart(home, nights, **KEEP)
    assert home.provider.has("video") is is_kept


def work_apart(home: ThreeDevices, nights: int, keep_days: int) -> None:
    """The phone backs up the video, which the laptop sees only after some nights of its own."""
    provider = home.provider
    before = set(provider.objects)
    home.phone.back_up("video")
    provider.confirmed.clear()
    unsynchronised = {name: provider.objects[name] for name in provider.objects.keys() - before}
    for name in unsynchronised:
        provider.delete(name)
    home.laptop.nights(nights, "letter", keep_days=keep_days)
    for name, data in unsynchronised.items():
        provider.put(name, data)
