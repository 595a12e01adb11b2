"""The coordinator's side: who gets which secret, damaged files, and the signing of requests."""

import re
import shutil
import time
from pathlib import Path

import pytest
from cryptography import x509

from node.config.tls_files import hosts
from quorumvault import connection
from quorumvault_admin.certs import key_pair
from quorumvault_admin.site import hand_out, site_file
from quorumvault_engines.inputs import InputError
from tests.support.deploy.site_folders import (
    CA_KEY,
    VAULT,
    command,
    create,
    file_of,
    files,
    forged,
    replace_node,
    restore_vault,
)

WITH_KEY = f"--authority-key={CA_KEY}"


def unpack(path, folder="site"):
    fingerprint = site_file.read(path).fingerprint
    return command("site", "unpack", path, f"--folder={folder}", f"--fingerprint={fingerprint}")


def request(folder="site"):
    """The arguments with which the request is signed."""
    said = command("site", "request", f"--folder={folder}")[1].split()
    return said[1], f"--fingerprint={said[-1]}"


def sign(*arguments):
    return command("certs", "sign", VAULT, WITH_KEY, *arguments)


def test_each_machine_gets_only_its_own_secrets_and_the_coordinator_keeps_none_of_them():
    kept = [name for name, data in files(VAULT).items() if b"PRIVATE" in data or "package" in name]
    assert sorted(kept) == ["vault/operator/key.pem", "vault/sites.key"]
    assert (VAULT / "sites.key").stat().st_mode & 0o077 == 0
    found = [site_file.read(file_of(seat)) for seat in range(6)]
    assert len({each.key for each in found} - {Path(each).read_text() for each in kept}) == 6
    assert len({each.fingerprint for each in found}) == 1
    for seat, file in enumerate(found[1:], start=1):
        assert file_of(seat).read_text().count("BEGIN PRIVATE") == 1
        assert file.package == Path(f"spare/seat-{seat}.package").read_bytes()
        assert file_of(seat).stat().st_mode & 0o077 == 0
    assert (found[0].package, found[0].probe_key) == (b"", Path("probe.key").read_text())


def test_the_coordinator_has_a_connection_file_with_a_tenants_key():
    assert connection.load(VAULT / "probe.json").issuer == "quorumvault-probe"


@pytest.mark.parametrize("name", ["probe", "my-app", "../up", 'a"b'])
def test_a_bad_tenant_is_refused_before_any_key_exists(name):
    assert create(Path("new"), f"--tenant={name}")[0] == 2
    assert not Path("new").exists()


def test_a_second_ceremony_overwrites_nothing():
    shutil.rmtree(VAULT)
    before = files()
    assert create(Path())[0] == 8
    assert files() == before


def test_a_change_writes_files_only_for_its_machines_and_overwrites_none():
    before = files(Path("sites"))
    assert hand_out.write(VAULT) == []
    assert str(file_of(2, 2)) in command("certs", "renew", VAULT, "--node=2", WITH_KEY)[1]
    assert files(Path("sites")) == before | {str(file_of(2, 2)): file_of(2, 2).read_bytes()}
    assert not list(VAULT.glob("nodes/*"))


def test_no_truncated_or_changed_file_is_read():
    whole, path = file_of(1).read_bytes().strip(), Path("bad.site")
    for at in [*range(0, 100, 3), *range(100, len(whole), 199), len(whole) - 1]:
        for data in (whole[:at], whole[:at] + b"\x01" + whole[at + 1 :]):
            path.write_bytes(data)
            with pytest.raises(InputError, match=r"bad\.site"):
                site_file.read(path)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_that_was_saved_on_windows_is_the_same(encoding):
    Path("saved").write_text(file_of(1).read_text(), encoding, newline="\r\n")
    assert site_file.read(Path("saved")) == site_file.read(file_of(1))


@pytest.mark.parametrize("name", ["../x", "/etc/x", 'a"\n[hsm]', ".", "a\n"])
def test_a_tenants_name_is_never_a_path_or_a_setting(name):
    key = Path("vault/tenants/probe.pem").read_text()
    with pytest.raises(InputError, match="is invalid"):
        site_file.read(forged(file_of(1), tenants={name: key}))


@pytest.mark.parametrize("field", ["seat", "cluster_json", "ca", "certificate", "key", "probe_key"])
def test_an_invalid_field_is_refused(field):
    with pytest.raises(InputError, match="is invalid"):
        site_file.read(forged(file_of(1), **{field: 6 if field == "seat" else "nonsense"}))


@pytest.mark.parametrize("change", ["install", "ca", "tenants"])
def test_new_trust_needs_the_right_fingerprint(change, ceremonies):
    ours, other = site_file.read(file_of(1)), site_file.read(ceremonies[1] / file_of(1))
    if change == "install":
        path = forged(ceremonies[1] / file_of(1))
    else:
        unpack(file_of(1))
        path = forged(
            file_of(1), **{change: ours.ca + other.ca if change == "ca" else other.tenants}
        )
    before, words = files(), ("site", "unpack", path, "--folder=site")
    assert command(*words)[0] == 2
    assert command(*words, f"--fingerprint={ours.fingerprint}")[0] == 6
    assert files() == before
    assert unpack(path)[0] == 0


@pytest.mark.parametrize(("seat", "tls"), [(1, Path("site")), (0, Path("site/operator"))])
def test_a_renewal_changes_the_key_although_none_travels(seat, tls):
    unpack(file_of(seat))
    old, own = key_pair.certificate(tls / "cert.pem"), files(VAULT / "operator")
    asked = request()
    assert request() == asked
    assert sign(*asked)[0] == 0
    assert "PRIVATE" not in Path(asked[0]).read_text() + file_of(seat, 2).read_text()
    assert command("site", "unpack", file_of(seat, 2), "--folder=site")[0] == 0
    new = key_pair.certificate(tls / "cert.pem")
    assert key_pair.match(*key_pair.files(tls))
    assert new.public_key() != old.public_key()
    assert (new.subject, hosts(new)) == (old.subject, hosts(old))
    assert files(VAULT / "operator") != own
    assert request() != asked


def test_a_clock_that_is_behind_the_directory_signs_only_if_trusted(monkeypatch):
    unpack(file_of(1))
    asked, before, slow = request(), files(VAULT), time.time() - 3600
    monkeypatch.setattr(time, "time", lambda: slow)
    code, said = sign(*asked)
    assert (code, "with --trust-clock" in said, files(VAULT)) == (2, True, before)
    for code, said in (command("site", "files", VAULT), sign(*asked, "--trust-clock")):
        assert (code, "minutes behind" in " ".join(said.split())) == (0, True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "code", "message"),
    [
        ("replaced", 8, "a node that was replaced"),
        ("restored", 8, "another restore"),
        ("foreign", 8, "another vault"),
        ("damaged", 2, "is damaged"),
        ("twice", 8, "a second request of node 1"),
        ("swapped", 6, "is not one that you gave"),
    ],
)
def test_a_wrong_request_is_named_and_nothing_is_signed(case, code, message, ceremonies):
    unpack(forged(ceremonies[case == "foreign"] / file_of(1)))
    path, *arguments = request()
    if case == "replaced":
        replace_node(1)
    elif case == "restored":
        restore_vault()
    elif case == "damaged":
        Path(path).write_text(Path(path).read_text()[:300])
    elif case != "foreign":
        Path(path).rename("first.request")
        Path("site/pending-key.pem").unlink()
        request()
        arguments += ["first.request"] * (case == "twice")
    before = files()
    got, said = sign(path, *arguments)
    assert (got, message in said) == (code, True), said
    assert files() == before


@pytest.mark.slow
def test_a_certificate_for_another_request_is_refused():
    unpack(file_of(1))
    sign(*request())
    Path("site/pending-key.pem").unlink()
    request()
    before = files()
    assert re.search("no certificate whose key .* site request", unpack(file_of(1, 2))[1])
    assert files() == before


@pytest.mark.slow
def test_a_node_and_the_services_follow_a_rotation_of_the_ca():
    def newest(seat):
        return max(Path("sites").glob(file_of(seat).name.replace("v1", "v*")))

    for step in ("next", "switch", "finish"):
        for seat in (0, 1):
            assert unpack(newest(seat), f"site{seat}")[0] == 0
        assert command("certs", "authority", VAULT, f"--{step}", "--offline", WITH_KEY)[0] == 0
    assert "lacks the CA of this machine's certificate" in unpack(newest(0), "site0")[1]
    sign(*request("site0"))
    for seat, name in enumerate(("operator/cert.pem", "cert.pem")):
        assert unpack(newest(seat), f"site{seat}")[0] == 0
        (ca,) = x509.load_pem_x509_certificates(Path(f"site{seat}/ca.pem").read_bytes())
        key_pair.certificate(Path(f"site{seat}", name)).verify_directly_issued_by(ca)


@pytest.mark.parametrize("words", [("erase", "--yes"), ("request",), ("unpack", file_of(0))])
def test_a_cluster_directory_is_not_taken_for_the_services_folder(words):
    before = files()
    code, said = command("site", *words, f"--folder={VAULT}")
    assert (code, "is a cluster directory" in said) == (2, True)
    assert files() == before


def test_a_probes_key_that_the_fingerprint_does_not_cover_is_refused():
    path = forged(file_of(0), probe_key=Path("my-app.key").read_text())
    with pytest.raises(InputError, match=r"probe\.key does not belong"):
        site_file.read(path)


def test_a_folder_with_the_files_of_a_running_node_is_adopted():
    """The manual tells sites of 0.4.0 with Helm or `cluster deploy` to make such a folder."""
    unpack(file_of(1), "node")
    Path("site").mkdir()
    for name in ("cluster.json", "ca.pem", "cert.pem", "key.pem"):
        shutil.copy(f"node/{name}", "site")
    assert sign(*request())[0] == unpack(file_of(1, 2))[0] == 0
    assert Path("site/cert.pem").read_text() == site_file.read(file_of(1, 2)).certificate
