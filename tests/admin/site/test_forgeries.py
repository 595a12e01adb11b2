"""Whatever is changed in a site file or a request on its way is refused, or a person is asked."""

import json
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace

from quorumvault_admin.directory import load
from quorumvault_admin.errors import AdminError
from quorumvault_admin.site import hand_out, requests, site_file
from quorumvault_admin.site.apply import compare, plan_files
from quorumvault_admin.site.host import Host
from quorumvault_admin.site.installed import Identity
from quorumvault_admin.site.site_file import SiteFile
from quorumvault_cli import terminal
from quorumvault_engines.inputs import InputError
from tests.support.deploy.site_folders import CA_KEY, VAULT, command, file_of, files, forged

SIGN = ("certs", "sign", VAULT, f"--authority-key={CA_KEY}")
END = "-----END CERTIFICATE REQUEST-----\n"
USAGE, DENIED = 2, 6


def unpack(path, *options):
    return command("site", "unpack", path, "--folder=site", *options)


def install(seat):
    """Return the genuine file, and the option with its fingerprint."""
    file = site_file.read(file_of(seat))
    given = f"--fingerprint={file.fingerprint}"
    assert unpack(file_of(seat), given)[0] == 0
    return file, given


def other_values(file, foreign):
    """For each field: the values of another machine and another vault, and near misses."""
    found = {
        name: [getattr(each, name) for each in map(site_file.read, foreign)]
        for name in SiteFile.__struct_fields__
    }
    table, *rest = file.tables
    found["written"] += [file.written - 1, file.written + 1, 2**52]
    found["certified"] += [0, file.certified + 1]
    found["cluster_json"].append(file.cluster_json.replace('"dc3"', '"dc9"'))
    found["ca"].append(file.ca + found["ca"][-1])
    found["tenants"] += [{}, file.tenants | {"more": file.tenants["probe"]}]
    found["connection"].append(replace(file.connection, nfd_guess=not file.connection.nfd_guess))
    found["tables"] += [[], rest, [table | {"any_device": True}, *rest]]
    found["certificate"].append("")
    found["withdrawn"].append({"operator": 1})
    found["signer"].append(b"")
    found["signature"].append(b"")
    return {
        name: [each for each in values if each != getattr(file, name)]
        for name, values in found.items()
    }


@pytest.mark.slow
@pytest.mark.parametrize("is_installed", [False, True])
@pytest.mark.parametrize("seat", [0, 1])
def test_a_changed_field_is_refused_or_needs_another_fingerprint(seat, is_installed, ceremonies):
    file = site_file.read(file_of(seat))
    if is_installed:
        install(seat)
    foreign = [ceremonies[0] / file_of(2), *(ceremonies[1] / file_of(each) for each in (0, 1))]
    path = Path("forged.site")
    for name, values in other_values(file, foreign).items():
        assert values, name
        for value in values:
            changed = replace(file, **{name: value})
            attempts = [changed, changed.signed_with(Ed25519PrivateKey.generate())]
            attempts.append(replace(changed, tables=[], signer=b"", signature=b""))
            for each in attempts:
                if is_installed and each in (replace(file, key=""), replace(file, package=b"")):
                    continue  # The machine has that secret, and removes it from the file itself.
                path.write_bytes(site_file.encode(each))
                with suppress(InputError, AdminError):
                    plan = plan_files(compare(Host(Path("site")), path, None))
                    assert plan.needs_confirmation, name
                    assert plan.fingerprint != file.fingerprint, name


def test_no_file_replaces_the_seat_package_of_an_installed_node():
    """Only a package's header can be checked, and `hsm repack` outdates the first file's."""
    file, given = install(1)
    repacked = file.package[:-1] + bytes([file.package[-1] ^ 1])
    Path("new.package").write_bytes(repacked)
    assert unpack(file_of(1), "--package=new.package")[0] == 0
    Path("copy.site").write_bytes(site_file.encode(file))
    assert unpack("copy.site", given)[0] == 0
    assert Path("site/seat.package").read_bytes() == repacked


@pytest.mark.parametrize("name", ["../ca.pem", "/etc/passwd", "cert.pem", "my-app"])
@pytest.mark.parametrize("setting", ["public_key_file", "jwks_file", "jwks_ca_file"])
def test_a_table_names_only_the_keys_in_its_file(setting, name):
    with pytest.raises(InputError, match="none of its keys"):
        site_file.read(forged(file_of(1), tables=[{"iss": "my-app", setting: name}]))


@pytest.mark.parametrize("seat", [0, 1])
def test_a_given_fingerprint_is_compared_and_printed_although_nothing_changes(seat):
    file, given = install(seat)
    for options, code in (((), 0), ((given,), 0), (("--fingerprint=0000",), DENIED)):
        got, said = unpack(file_of(seat), *options)
        assert (got, file.fingerprint in said) == (code, True), said


def test_apply_compares_the_fingerprint_also_in_a_dry_run_and_without_a_file(machine, monkeypatch):
    for name in ("FOLDER", "IMAGE", "IMAGE_ID", "MONITORING"):
        monkeypatch.setenv(f"SITE_{name}", "machine")
    monkeypatch.setattr("os.umask", lambda mask: mask)
    machine.apply(file_of(1))
    right = site_file.read(file_of(1)).fingerprint
    for options in ((), ("--dry-run",), (file_of(1),), (file_of(1), "--dry-run")):
        for given, code in ((right, 0), (right[::-1], DENIED), ("", DENIED)):
            assert command("site", "apply", *options, f"--fingerprint={given}")[0] == code


@pytest.mark.slow
@pytest.mark.parametrize("is_recorded", [True, False], ids=["today", "0.5.0"])
@pytest.mark.parametrize("seat", [0, 1])
def test_a_person_is_asked_exactly_when_the_fingerprint_is_new(seat, is_recorded):
    (VAULT / "tenants/tenants.toml").unlink()
    install(seat)
    file = hand_out.write(VAULT)[seat - 1].file
    assert unpack(file_of(seat, 2))[0] == USAGE
    assert unpack(file_of(seat, 2), f"--fingerprint={file.fingerprint}")[0] == 0
    if not is_recorded:
        record = json.loads(Path("site/site.json").read_text())
        del record["fingerprint"], record["tables"]
        Path("site/site.json").write_text(json.dumps(record))
    assert unpack(forged(file_of(seat, 2), tenants={}))[0] == USAGE
    hand_out.write(VAULT, every=True)
    assert unpack(file_of(seat, 3))[0] == 0


def request_of_seat_1(identity, name, *, with_voucher=True):
    """Return the request's file and its true fingerprint."""
    made, pem = requests.create(Host(Path("site")).node_layout(), identity)
    Path(name).write_text(pem.decode() if with_voucher else pem.decode().partition(END)[0] + END)
    return name, made.fingerprint


@pytest.mark.slow
@pytest.mark.parametrize("field", ["vault", "life", "node", "services", "key"])
def test_no_field_of_a_request_can_be_changed(field, ceremonies):
    install(1)
    ours, foreign = load(VAULT), load(ceremonies[1] / VAULT)
    own = Identity.of(ours, 1)
    told = request_of_seat_1(own, "genuine")[1]
    identity = {
        "vault": replace(own, vault=foreign.cluster_id),
        "life": replace(own, life=foreign.life_id),
        "node": Identity.of(ours, 2),
        "services": Identity.of(ours, 0),
        "key": own,
    }[field]
    if field == "key":
        Path("site/pending-key.pem").unlink()
    before = files(VAULT)
    for name in ("seat1", "other", "seat2", "services"):
        path, true = request_of_seat_1(identity, f"prod-{name}.request")
        options = [(), (f"--fingerprint={told}",), (f"--fingerprint=seat1={told}",)]
        if field != "key":  # The sender itself lies, and tells the true fingerprint.
            options += [(f"--fingerprint=seat1={true}",), (f"--fingerprint={true}",)]
        for each in options:
            assert command(*SIGN, path, *each)[0] != 0, (name, each)
    assert files(VAULT) == before


@pytest.mark.parametrize(
    ("name", "label", "with_voucher", "code"),
    [
        ("prod-seat1.request", "", True, 0),
        ("prod-seat1.request", "", False, USAGE),
        ("renamed", "", True, 0),
        ("renamed", "", False, USAGE),
        ("prod-seat2.request", "seat1=", False, 0),
        ("prod-seat1.request", "seat2=", True, DENIED),
        ("prod-seat1.request", "frankfurt=", True, USAGE),
    ],
)
def test_an_honest_request_is_signed_once_its_sender_is_known(name, label, with_voucher, code):
    install(1)
    path, told = request_of_seat_1(Identity.of(load(VAULT), 1), name, with_voucher=with_voucher)
    assert command(*SIGN, path, f"--fingerprint={label}{told}")[0] == code
    assert file_of(1, 2).exists() == (code == 0)


def test_a_request_is_signed_again_if_its_answer_was_lost():
    install(1)
    path, told = request_of_seat_1(Identity.of(load(VAULT), 1), "renamed")
    assert [command(*SIGN, path, f"--fingerprint={told}")[0] for _ in range(2)] == [0, 0]


def test_a_voucher_fits_no_other_request_so_a_person_is_asked(monkeypatch):
    install(1)
    own, asked = Identity.of(load(VAULT), 1), []
    voucher = Path(request_of_seat_1(own, "genuine")[0]).read_text().partition(END)[2]
    shutil.move("site/pending-key.pem", "site/key.pem")
    path, told = request_of_seat_1(own, "other", with_voucher=False)
    Path(path).write_text(Path(path).read_text() + voucher)
    monkeypatch.setattr(terminal, "can_ask", lambda: True)
    monkeypatch.setattr(terminal, "confirm_or_cancel", asked.append)
    assert "node 1 in seat 1" in command(*SIGN, path, f"--fingerprint={told}")[1]
    assert len(asked) == 1
