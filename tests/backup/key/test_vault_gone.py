"""The 64 digits are a way out if the vault goes away during a change of password."""

import pytest

from quorumvault import NotRegistered, Unavailable
from tests.support.backup.phones import PASSWORD, BackupUser


@pytest.fixture
def user(workdir):
    return BackupUser(workdir)


@pytest.mark.parametrize("is_applied", [False, True], ids=["request lost", "answer lost"])
def test_digits_replace_an_interrupted_password_even_if_the_vault_is_away(user, is_applied):
    def lose_registration(call, answer):
        if call.step != "put":
            return answer()
        if is_applied:
            answer()
        return None

    phone = user.phone()
    phone.enable_with_password(PASSWORD)
    phone.create([user.data])
    user.vault.interfere = lose_registration
    with pytest.raises(Unavailable):
        phone.change_password(f"{PASSWORD} more")

    user.vault.interfere = lambda _call, _answer: None
    digits = phone.switch_to_digits()
    with pytest.raises(Unavailable):
        phone.confirm_digits(digits)
    made = phone.create([user.data])
    assert made.lock is None
    assert "password-remains" in {each.code for each in made.notices}
    assert user.phone("new").recover_with_digits(digits).generation == 2

    user.vault.interfere = None
    assert not phone.confirm_digits(phone.switch_to_digits()).others
    with pytest.raises(NotRegistered):
        user.phone("third").recover_with_password(f"{PASSWORD} more")
