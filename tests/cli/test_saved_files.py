"""Files as Windows, editors and other tools save them: read as meant, or refused with the cause."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, mldsa
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, PublicFormat, ssh

from cluster.membership import cluster_file
from cluster.transport import certificates
from hsm.ceremony import join_seat_key, split_seat_key
from hsm.errors import WordsWrong
from node.config import node_toml as configuration
from quorumvault import connection
from quorumvault.backup.key import digits
from quorumvault_admin.audit.files import read_file
from quorumvault_admin.client import AdminClient
from quorumvault_admin.create import create_cluster
from quorumvault_cli import hsm
from quorumvault_cli.backup import prompts
from quorumvault_engines.inputs import InputError, files, values
from quorumvault_engines.inputs.keys import read_certificates, read_public_key
from tests.support.node.node_toml import node_toml

SAVED = {
    "mark": lambda text: text.encode("utf-8-sig"),
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "no-last-newline": lambda text: text.rstrip().encode(),
    "powershell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "big-endian": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "blank-lines": lambda text: f"\n{text}\n\n".encode(),
    "indented": lambda text: text.replace("\n", " \n\t").encode(),
}
KEY = ed25519.Ed25519PrivateKey.generate()
PUBLIC = KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
SEAT_KEY = bytes(range(32))
WORDS = split_seat_key(SEAT_KEY)


def private(key=KEY, encoding=Encoding.PEM, form=PrivateFormat.PKCS8, lock=None):
    return key.private_bytes(encoding, form, lock or serialization.NoEncryption())


@pytest.fixture
def write(tmp_path):
    def write(data, name="file"):
        (tmp_path / name).write_bytes(data)
        return tmp_path / name

    return write


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    nodes = [
        cluster_file.NodeEntry(n, n, "Łódź", *(f"127.0.0.{n}:{port}" for port in range(1, 5)))
        for n in range(1, 6)
    ]
    create_cluster(folder, name="test", nodes=nodes)
    return folder


def connection_text(cluster):
    found = json.loads((cluster / "operator/connection.json").read_text())
    found["ca_file"] = str(cluster / "ca.pem")
    found["admin"] |= {f"{n}_file": str(cluster / f"operator/{n}.pem") for n in ("cert", "key")}
    found["tenant"] = {"iss": "demo", "alg": "EdDSA", "private_key_file": "key"}
    return json.dumps(found, indent=2, ensure_ascii=False)


def signs(loaded):
    key = jwt.Key.load(PUBLIC, "EdDSA")
    return jwt.decode(loaded.token("bob"), key, audience="test")["sub"] == "bob"


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)
class TestSavedAgain:
    def test_node_toml_is_read_however_it_was_saved(self, write, save):
        write(PUBLIC, "tenant.pem")
        loaded = configuration.load(write(save(node_toml(token_label="Łódź"))), {})
        assert (loaded.node_id, loaded.hsm.token_label) == (1, "Łódź")

    def test_cluster_json_is_read_however_it_was_saved(self, write, save, cluster):
        path = cluster / "cluster.json"
        assert cluster_file.load(write(save(path.read_text()))) == cluster_file.load(path)

    def test_connection_json_and_the_tenant_key_are_read_however_they_were_saved(
        self, write, save, cluster
    ):
        write(save(private().decode()), "key")
        path = write(save(connection_text(cluster)))
        assert signs(connection.load(path))
        assert AdminClient.from_connection(path).label(5) == "node 5 (Łódź)"

    def test_tls_files_are_read_however_they_were_saved(self, write, save, cluster):
        paths = [cluster / name for name in ("ca.pem", "nodes/1/cert.pem", "nodes/1/key.pem")]
        saved = [write(save(path.read_text()), path.name) for path in paths]
        assert len(certificates.client_context(*saved).get_ca_certs()) == 1

    def test_mnemonic_files_are_read_however_they_were_saved(self, write, save):
        paths = [write(save(WORDS[n].replace(" ", "\n")), str(n)) for n in range(3)]
        assert hsm._words(paths) == WORDS[:3]

    @pytest.mark.parametrize("text", ["a.b.c\n", "Authorization: Bearer a.b.c\n", '"a.b\n.c"\n'])
    def test_a_token_file_is_read_however_it_was_saved(self, write, save, text):
        assert files.read_token(write(save(text)), "--token-file") == "a.b.c"


@pytest.mark.parametrize("form", ["mark", "notepad", "cr", "no-last-newline"])
def test_a_password_or_pin_is_the_text_that_the_editor_shows(write, form):
    path, notes = write(SAVED[form](' "pä ss"\n')), []
    assert files.read_password(path, "x", notes.append) == ' "pä ss"'
    assert "white space" in notes[-1]
    assert files.read_pin(path, "x") == '"pä ss"'


@pytest.mark.parametrize(
    ("read", "data", "says"),
    [
        (files.read_toml, "a = 1\nb = “x”".encode(), "line 2.*typographic quotes"),
        (files.read_toml, "a =\xa01".encode(), "no-break"),
        (files.read_toml, b'a = "C:\\Users\\anna"', "backslashes"),
        (files.read_toml, b"a." * 500 + b"a = 1", "over 16 parts"),
        (files.read_toml, b"\n# Z\xfcrich", r"not UTF-8 text \(line 2"),
        (files.read_json, b'{"a": 1,\n}', "remove the comma"),
        (files.read_json, b"```json\n{}\n```", "Markdown fence"),
        (files.read_json, b"// mine\n{}", "remove the comment"),
        (files.read_json, b'{"a": 1, "a": 2}', "used twice"),
        (files.read_json, b"[" * 99 + b"]" * 99, "nested"),
        (files.read_json, "{}".encode("utf-16-le"), "not UTF-8"),
        (files.read_json, "{}".encode("utf-32"), r"not UTF-8 text \(line 1\); save it as UTF-8"),
        (files.read_json, "\u010a\n{}".encode("utf-16")[:-1], r"not UTF-8 text \(line 2"),
        (files.read_toml, b"\xef\xbb\xbf\r\n\r\n# Z\xfcrich", r"not UTF-8 text \(line 3"),
        (files.read_toml, b"\n\0", r"not UTF-8 text \(line 2"),
        (files.read_pin, b"caf\xe9", "not UTF-8 text; save it as UTF-8"),
        (files.read_token, b"a.b.c\nd.e.f", "keep only the token"),
        (files.read_pin, b"# seat 1\n1234\n", "more than one line"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_refusal_names_the_place_and_the_cause(write, read, data, says):
    with pytest.raises(InputError, match=f"--option .*file.*{says}"):
        read(write(data), "--option")


@pytest.mark.parametrize(
    "encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32", "cp1252"]
)
@pytest.mark.parametrize(
    ("label", "space"),
    [("", " "), ("Schlüssel\r\n", "\xa0"), ("Clé\n", "-"), ("Clé:\n", " \u2013 ")],
)
@pytest.mark.parametrize("appended", [b"", b"\n"])
def test_saved_digits_open_in_any_encoding(write, encoding, label, space, appended):
    text = label + digits.show_digits(SEAT_KEY).replace(" ", space)
    path = write(text.encode(encoding) + appended)
    assert digits.read_digits(prompts._digits_of(str(path))) == SEAT_KEY


@pytest.mark.parametrize("between", [b"", b"\xef\xbb\xbf", b"# Z\xfcrich\r\n\xef\xbb\xbf"])
def test_joined_certificates_may_have_marks_and_comments(write, cluster, between):
    pem = (cluster / "ca.pem").read_bytes()
    assert len(read_certificates(write((between + pem) * 2), "x")) == 2


@pytest.mark.parametrize("first", SAVED.values(), ids=SAVED)
def test_joined_certificates_may_each_have_been_saved_in_another_way(write, cluster, first):
    pem = (cluster / "ca.pem").read_text()
    for name, second in SAVED.items():
        assert len(read_certificates(write(first(pem) + second(pem)), "x")) == 2, name


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_mark_is_no_line_of_an_audit_trail(write, encoding):
    assert not list(read_file(write("\r\n".encode(encoding))))


def test_an_endless_file_is_refused():
    with pytest.raises(connection.ConnectionFileError, match="over 1 MiB"):
        connection.load(Path("/dev/zero"))


def test_paths_in_a_pipe_start_in_the_working_directory(cluster, monkeypatch):
    monkeypatch.chdir(cluster / "operator")
    reader, writer = os.pipe()
    with os.fdopen(reader):
        with os.fdopen(writer, "wb") as pipe:
            pipe.write(Path("connection.json").read_bytes())
        assert AdminClient.from_connection(Path(f"/dev/fd/{reader}")).name == "test"


@pytest.mark.parametrize("form", [{"encoding": Encoding.DER}, {"form": PrivateFormat.OpenSSH}])
def test_a_tenant_key_in_another_format_can_sign(write, cluster, form):
    write(private(**form), "key")
    assert signs(connection.load(write(connection_text(cluster).encode())))


COMPOSITE = ssh.MLDSA44Ed25519PrivateKey(mldsa.MLDSA44PrivateKey.generate(), KEY)
WRONG_KEYS = {
    "of an unknown form": private(COMPOSITE, form=PrivateFormat.OpenSSH),
    "is encrypted": private(lock=serialization.BestAvailableEncryption(b"x")),
    "it is empty": b"",
    "it is a public key": PUBLIC,
    "does not fit tenant.alg": private(ec.generate_private_key(ec.SECP256R1())),
}


def test_a_public_key_that_only_openssh_can_write_is_refused(tmp_path):
    path = tmp_path / "key.pub"
    path.write_bytes(ssh.serialize_ssh_public_key(COMPOSITE.public_key()))
    with pytest.raises(InputError, match="of an unknown form"):
        read_public_key(path, "--public-key")


@pytest.mark.parametrize("says", WRONG_KEYS)
def test_a_tenant_key_that_cannot_sign_is_refused(write, cluster, says):
    write(WRONG_KEYS[says], "key")
    with pytest.raises(connection.ConnectionFileError, match=f"tenant.private_key_file.*{says}"):
        connection.load(write(connection_text(cluster).encode()))


@pytest.mark.parametrize(
    "written",
    [
        lambda words: " ".join(word[:4].upper() for word in words),
        lambda words: ", ".join(words) + ".",
        lambda words: "seat 1, custodian 2: " + " ".join(words),
        lambda words: "\n".join(f'{n};"{word}"' for n, word in enumerate(words, start=1)),
        lambda words: " ".join(f"{n + 1}. {words[n]}" for r in range(11) for n in range(r, 33, 11)),
    ],
    ids=["four-letters", "sentence", "as-printed", "spreadsheet", "three-columns"],
)
def test_mnemonics_are_read_in_the_forms_that_custodians_write(written):
    assert join_seat_key([written(each.split()) for each in WORDS[:3]]) == SEAT_KEY


@pytest.mark.parametrize("place", [1, 2, 17, 33])
@pytest.mark.parametrize("typos", [["qqqq"], ["acid", "zero"]])
def test_a_wrong_word_is_reported_with_its_position(place, typos):
    words = WORDS[1].split()
    words[place - 1] = next(each for each in typos if each != words[place - 1])
    with pytest.raises(WordsWrong, match=rf"share 2 is mistyped \(word {place}\)"):
        join_seat_key([WORDS[0], " ".join(words), WORDS[2]])


def test_a_custodian_with_a_wrong_list_is_asked_again_at_once(monkeypatch):
    typed, asked = iter([WORDS[0], "acid", WORDS[0], WORDS[1], WORDS[2]]), []
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("getpass.getpass", lambda text, _: asked.append(text) or next(typed))
    assert hsm._words([]) == WORDS[:3]
    assert re.findall(r"custodian (\d)", "".join(asked)) == list("12223")


@pytest.mark.parametrize(
    "text",
    ["h", "h:0", "h:65536", "::1:80", "[h]:1", "010.0.0.1:1", "10.1:1", "a..b:1", "https://h:1"],
)
def test_an_invalid_address_is_refused(text):
    with pytest.raises(InputError, match="--peer"):
        values.parse_address(text, "--peer")
