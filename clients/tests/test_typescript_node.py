"""The TypeScript package in Node."""

from __future__ import annotations

import json
import shlex
import statistics
import subprocess
import timeit

import pytest

from clients.tests.support import HOST_SCENARIOS, ROOT, check_program, check_remote
from clients.tests.typescript_devices import PACKAGE, User, listening, node_device
from clients.tests.typescript_project import documented
from quorumvault import Vault
from tests.support.sdk.state_format import StateFile

DRIVER = ("node", str(ROOT / "clients/typescript/test/drivers/node.js"))

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "only",
    [HOST_SCENARIOS, pytest.param("*", marks=[pytest.mark.gate, pytest.mark.timeout(1800)])],
    ids=["host", "all"],
)
def test_the_package_conforms_in_one_process(only):
    check_remote(lambda url: subprocess.run([*DRIVER, url], check=True), only)


@pytest.mark.gate
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("only", ["killed-*", pytest.param("*", marks=pytest.mark.search)])
def test_the_package_conforms_when_it_is_really_killed(only):
    check_program(shlex.join(DRIVER), only)


def run_node(program, *arguments):
    """The output of a module that has the package as `sdk`, and the arguments as `args`."""
    package = (ROOT / "clients/typescript/dist/node.js").as_uri()
    start = f"import * as sdk from {json.dumps(package)}; const args = {json.dumps(arguments)};"
    command = ["node", "--input-type=module", "--eval", start + program]
    return subprocess.check_output(command, text=True).strip()


def test_python_and_node_take_the_same_lock(tmp_path):
    state = tmp_path / "state.json"
    program = "console.log(await new sdk.FileStorage(args[0]).tryLock() ? 'free' : 'in use')"
    with StateFile(state).locked():
        assert run_node(program, str(state)) == "in use"
    assert run_node(program, str(state)) == "free"


@pytest.mark.search
def test_the_wait_for_a_key_is_of_the_same_order_as_in_python(vault, tmp_path):
    """With `-s` this prints both waits."""
    program = """
        const [connection, token, state] = args;
        const storage = new sdk.FileStorage(state);
        const vault = await sdk.Vault.open({ connection, account: "timed", token, storage });
        await vault.recover("a long password");
        const started = performance.now();
        await vault.recover("a long password");
        console.log((performance.now() - started) / 1000);
    """
    arguments = str(vault.connection_file), vault.token("timed"), str(tmp_path / "node.json")
    in_python, in_node = [], []
    with Vault.from_connection(
        arguments[0], "timed", state_file=tmp_path / "python.json"
    ) as client:
        client.register("a long password")
        for _ in range(9):
            in_python.append(timeit.timeit(lambda: client.recover("a long password"), number=1))
            in_node.append(float(run_node(program, *arguments)))
    python_s, node_s = statistics.median(in_python), statistics.median(in_node)
    print(f"the median recovery takes {python_s:.2f} s in Python and {node_s:.2f} s in Node")  # noqa: T201
    assert node_s < 10 * python_s


@pytest.mark.parametrize(
    ("mebibytes", "error"), [(32, "DeviceError"), (64, "DeviceError"), (70, None)]
)
@pytest.mark.gate
def test_a_lack_of_memory_is_found_before_the_guess(tmp_path, mebibytes, error):
    limit = f"--wasm-max-mem-pages={mebibytes * 16}"
    with node_device(limit) as device, listening(tmp_path) as listeners:
        user = User(device, listeners)
        user.has_key()
        assert user.call("recover")["error"] == error
        assert ("attempt" in user.steps()) == (error is None)


def test_argon2id_uses_the_memory_that_the_check_before_the_guess_has_claimed():
    program = """
        const { readFile } = await import("node:fs/promises");
        const { performJob } = await import(`${args[0]}/wasm.js`);
        const module = await WebAssembly.compile(await readFile(`${args[0]}/quorumvault.wasm`));
        const { instantiate } = WebAssembly;
        const instances = [];
        WebAssembly.instantiate = async (...all) => {
            instances.push(await instantiate(...all));
            return instances.at(-1);
        };
        for (const input of ["", "A".repeat(86)]) {
            const { ok } = await performJob({ module, request: { op: "stretch", input } });
            const sizes = instances.map(({ exports }) => exports.memory.buffer.byteLength);
            console.log(ok && sizes.reduce((sum, size) => sum + size));
        }
    """
    claimed, used = map(int, run_node(program, str(PACKAGE / "dist")).split())
    assert claimed == used > 64 << 20


@pytest.mark.gate
def test_the_state_of_another_account_is_told_from_an_attack(vault, tmp_path):
    program = """
        const [connection, state, ...tokens] = args;
        const storage = new sdk.FileStorage(state);
        const open = (token) => sdk.Vault.open({ connection, account: "first", token, storage });
        const [first, second] = await Promise.all(tokens.map(open));
        await first.register("a long password");
        const error = await second.recover("a long password").catch((thrown) => thrown);
        await second.removeState();
        const { state: after } = await second.status();
        console.log(error instanceof sdk.TamperedError, error.otherAccount, error.charged, after);
    """
    tokens = vault.token("first"), vault.token("second")
    said = run_node(program, str(vault.connection_file), str(tmp_path / "state.json"), *tokens)
    assert said == "true true no none"


def test_no_result_prints_its_key_and_the_key_is_an_ordinary_array(vault, tmp_path):
    program = """
        const { strict: assert } = await import("node:assert");
        const { inspect } = await import("node:util");
        const [connection, token, state] = args;
        const storage = new sdk.FileStorage(state);
        const vault = await sdk.Vault.open({ connection, account: "printed", token, storage });
        const backupKey = new Uint8Array(32).fill(173);
        const results = [
            await vault.register("a", { backupKey, allowWeakPassword: true }),
            await vault.recover("a"),
            await vault.changePassword("a", "b", { allowWeakPassword: true }),
        ];
        for (const result of results) {
            for (const print of [inspect, JSON.stringify]) {
                assert.equal(print(result.backupKey), print(backupKey));
                for (const whole of [result, { result }, new Proxy(result, {})]) {
                    assert.doesNotMatch(print(whole), /173\\W.*173\\W.*173\\W/s);
                    assert.ok(print(whole).includes(result.registrationId));
                }
            }
            assert.deepEqual(Reflect.ownKeys(result.backupKey), Reflect.ownKeys(backupKey));
            assert.deepEqual(Buffer.from(result.backupKey), Buffer.from(backupKey));
            const plain = { ...result, backupKey };
            for (const copy of [{ ...result }, structuredClone(result)]) {
                assert.deepEqual(copy, result);
                assert.equal(JSON.stringify(copy), JSON.stringify(plain));
            }
            const { backupKey: _, ...withoutKey } = result;
            const keepingBytes = (_, value) => (value instanceof Uint8Array ? [...value] : value);
            for (const replacer of [undefined, keepingBytes, Object.keys(result)]) {
                assert.deepEqual(JSON.parse(JSON.stringify(result, replacer)), withoutKey);
            }
            assert.deepEqual(result.toJSON(), withoutKey);
            assert.ok(inspect(result).includes("BackupKey(32 bytes)"));
            RECIPE
            assert.deepEqual(restored, result);
            result.backupKey = "encoded by the app";
            console.log(JSON.parse(JSON.stringify(result)).backupKey);
        }
    """.replace("RECIPE", documented("const restored"))
    arguments = str(vault.connection_file), vault.token("printed"), str(tmp_path / "state.json")
    assert run_node(program, *arguments).splitlines() == ["encoded by the app"] * 3


@pytest.mark.timeout(1800)
@pytest.mark.gate
def test_no_caller_continues_as_another_user(vault, tmp_path):
    users = [f"user-{number}" for number in range(8)]
    task = {
        "connection": str(vault.connection_file),
        "folder": str(tmp_path),
        "tokens": {user: vault.token(user) for user in users},
    }
    command = ["node", PACKAGE / "test/drivers/many-users.js", json.dumps(task)]
    assert json.loads(subprocess.check_output(command)) == {"mixUps": [], "untried": []}
