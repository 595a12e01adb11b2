"""Node and Deno accept every chain that they can verify, and open the files of every release.

Deno needs no `--allow-sys`.
"""

from __future__ import annotations

import itertools
import json
import lzma
from pathlib import Path

import pytest

from clients.tests.support import tools
from clients.tests.typescript_devices import PACKAGE, listening
from clients.tests.typescript_project import run
from tests.support.releases import folder_name, since

pytestmark = [pytest.mark.slow, pytest.mark.gate]

P256, P384, P521 = (f"ec -pkeyopt ec_paramgen_curve:P-{bits}" for bits in (256, 384, 521))
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
ALGORITHMS = {
    "P-256 with SHA-384": (P256, "-sha384", None),
    "P-384 with SHA-512": (P384, "-sha512", None),
    "P-521": (P521, "-sha512", None),
    "P-521 with SHA-256": (P521, "-sha256", "secp521r1, sha256"),
    "RSA": ("rsa:2048", "", None),
    "RSA-PSS": ("rsa:2048", PSS, None),
    "RSA-PSS with SHA-512": ("rsa:2048", f"{PSS} -sha512", None),
    "a key only for RSA-PSS": ("rsa-pss", PSS, "RSA-PSS"),
    "Ed25519": ("ed25519", "", None),
    "Ed448": ("ed448", "", "Ed448"),
}
"""OpenSSL's options for a key and a signature, and the words of the error if Deno lacks them."""

STATUS_TWICE = """
    const storage = { tryLock: async () => () => {}, load: async () => null, save: async () => {} };
    const vault = await sdk.Vault.open({ ...given, account: "a", storage });
    const again = async () => (await vault.status()).state;
    console.log(await vault.status().then(again).catch(String));"""


@pytest.fixture(params=["node", "deno"])
def runtime(request):
    return request.param


@pytest.fixture
def execute(runtime, tmp_path):
    """Runs a program that has the package as `sdk`, and a value as `given`."""
    command = ["node"]
    if runtime == "deno":
        permissions = "--allow-read", "--allow-env", "--allow-net=127.0.0.1"
        command = [tools("deno") / "bin/deno", "run", *permissions]

    def output_of(program, given=None):
        start = f'import * as sdk from "{(PACKAGE / "dist/node.js").as_uri()}";'
        (tmp_path / "app.mjs").write_text(f"{start} const given = {json.dumps(given)}; {program}")
        settings = {"DENO_NO_UPDATE_CHECK": "1", "DENO_DIR": str(tmp_path), "NO_COLOR": "1"}
        return run(tmp_path, *command, "app.mjs", **settings)

    return output_of


def issue(folder, name, issuer=None, key=P256, options=""):
    signer = f"-CA {issuer}.pem -CAkey {issuer}.key" if issuer else ""
    files = f"-subj /CN={name} -keyout {name}.key -out {name}.pem"
    run(folder, *f"openssl req -x509 -nodes -newkey {key} {files} {signer} {options}".split())
    return (folder / f"{name}.pem").read_text()


def status_under(execute, folder, root, intermediates, options=""):
    """The outcome of two calls to a node whose certificate the authority `lower` has signed."""
    with listening(folder) as listeners:
        options += f" -addext subjectAltName=IP:127.0.0.1,URI:{listeners.uris[1]}"
        own = issue(folder, "own", "lower", P256, f"{options} -addext basicConstraints=CA:FALSE")
        (folder / "own.pem").write_text(own + "".join(intermediates))
        listeners._contexts[1].load_cert_chain(folder / "own.pem", folder / "own.key")
        connection = {
            "cluster_id": str(listeners.vault.cluster_id),
            "endpoints": [{"url": listeners.urls[1], "node": 1, "seat": 1}],
            "ca_pem": root,
        }
        said = execute(STATUS_TWICE, {"connection": connection, "token": "token"})
        assert bool(listeners.vault.calls) == (said == "none")
        return said


def test_intermediates_may_come_in_any_order_and_among_others(execute, tmp_path):
    names = [None, "root", "upper", "middle", "lower"]
    root, *between = [issue(tmp_path, name, issuer) for issuer, name in itertools.pairwise(names)]
    among_others = [root, issue(tmp_path, "unused", "root"), *between, *between[:1]]
    for chain in (*itertools.permutations(between), among_others):
        assert status_under(execute, tmp_path, root, chain) == "none"


@pytest.mark.parametrize("owner", ["root", "intermediate"])
@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_an_algorithm_is_accepted_or_named(runtime, execute, tmp_path, algorithm, owner):
    key, options, lacking = ALGORITHMS[algorithm]
    if owner == "root":
        root, between = issue(tmp_path, "lower", None, key, options), []
    else:
        root, between = issue(tmp_path, "root"), [issue(tmp_path, "lower", "root", key)]
    said = status_under(execute, tmp_path, root, between, options)
    if runtime == "deno" and lacking:
        assert said.startswith("UnavailableError")
        assert owner == "intermediate" or "this runtime cannot verify" in said
        assert lacking in said
        assert "use Node" in said
        assert "Sign in" not in said
    else:
        assert said == "none"


@pytest.mark.parametrize("algorithm", ALGORITHMS)
def test_the_signature_of_another_key_is_refused(execute, tmp_path, algorithm):
    key, options, _ = ALGORITHMS[algorithm]
    namesakes = [issue(tmp_path, "root", None, key, options) for _ in range(2)]
    program = f"""
        import {{ X509Certificate }} from "node:crypto";
        import {{ isSignedBy }} from "{(PACKAGE / "dist/signatures.js").as_uri()}";
        console.log(isSignedBy(...given.map((pem) => new X509Certificate(pem))));"""
    assert execute(program, namesakes) == "false"


def test_two_calls_at_once_need_no_facts_about_the_machine(execute):
    program = """
        const check = (password) => sdk.createPasswordCheck(password, new Uint8Array(32));
        console.log((await Promise.all(["a", "b"].map(check))).length);"""
    assert execute(program) == "2"


@pytest.mark.parametrize("release", since("0.3.0"))
def test_the_files_of_a_release_open_and_are_encrypted_again(execute, tmp_path, release):
    folder = Path(__file__).with_name(folder_name(release))
    facts = json.loads((folder / "files.json").read_text())
    for name in facts["files"]:
        (tmp_path / name).write_bytes(lzma.decompress((folder / f"{name}.xz").read_bytes()))
    program = """
        const { readFileSync } = await import("node:fs");
        const { Buffer } = await import("node:buffer");
        const key = Buffer.from(given.key, "hex");
        for (const [name, { associated_data: associatedData }] of Object.entries(given.files)) {
            const opened = new Blob([readFileSync(name)]).stream()
                .pipeThrough(new sdk.DecryptionStream(key, { associatedData }))
                .pipeThrough(new sdk.EncryptionStream(key))
                .pipeThrough(new sdk.DecryptionStream(key));
            const bytes = await new Response(opened).arrayBuffer();
            console.log(Buffer.from(await crypto.subtle.digest("SHA-256", bytes)).toString("hex"));
        }"""
    assert execute(program, facts).split() == [each["sha256"] for each in facts["files"].values()]
