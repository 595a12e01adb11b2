import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import * as sdk from "../dist/node.js";
import { platform } from "../dist/platform.js";
import { deferred, emptyNode, MemoryStorage, open, temporaryFolder } from "./support.js";

test("calls that start together take turns", async (t) => {
  const vault = await open(t);
  const [first, second] = await Promise.all([vault.status(), vault.status()]);
  assert.deepEqual(first, second);
  assert.deepEqual(first, {
    state: "none",
    registrationId: null,
    guessesRemaining: null,
    limit: 10,
    mine: false,
    restored: false,
    move: null,
    movedFrom: null,
    unfinishedRegistration: false,
    abandonedIsActive: false,
  });
  assert.equal(await vault.resumeRegistration(), null);
  assert.equal(await vault.abandonRegistration(), false);
});

test("the token function and the storage have the context of their own call", async (t) => {
  const user = new AsyncLocalStorage();
  const seen = [];
  const noting =
    (name, work) =>
    (...values) => {
      seen.push(`${name} ${user.getStore()}`);
      return work(...values);
    };
  const memory = new MemoryStorage();
  const storage = {
    tryLock: noting("lock", async () => {
      const unlock = await memory.tryLock();
      return unlock && noting("unlock", unlock);
    }),
    load: noting("load", () => memory.load()),
    save: noting("save", (state) => memory.save(state)),
  };
  const token = noting("token", () => "token");
  const vault = await user.run("nobody", () => open(t, { storage, token }));
  const users = ["alice", "bob"];
  const use = () => vault.status().then(() => vault.removeState());
  await Promise.all(users.map((name) => user.run(name, use)));
  const steps = ["lock", "load", "token", "save", "unlock"];
  const expected = users.flatMap((name) => steps.map((step) => `${step} ${name}`));
  assert.deepEqual(new Set(seen), new Set(expected));
});

test("a pin that is misspelt, or given as an option, is reported", async (t) => {
  const warnings = [];
  const connection = { ...(await emptyNode(t)), signingKeys: [] };
  const onWarning = (message) => warnings.push(message);
  await (await open(t, { connection, onWarning, caPem: "" })).status();
  assert.equal(warnings.length, 2);
  assert.match(warnings[0], /unknown option caPem/);
  assert.match(warnings[1], /rename it to signing_keys/);
});

test("the token of another account deletes nothing", async (t) => {
  const token = `e30.${Buffer.from('{"sub":"support"}').toString("base64url")}.c2ln`;
  await assert.rejects((await open(t, { token })).delete(), sdk.DeniedError);
});

test("an abort throws its reason, stops the token function and frees the lock", async (t) => {
  const asked = deferred();
  const storage = new MemoryStorage();
  const token = ({ signal }) => new Promise(() => asked.resolve(signal));
  const vault = await open(t, { storage, token });
  const cancel = new AbortController();
  const call = vault.status({ signal: cancel.signal });
  const tokenSignal = await asked.promise;
  cancel.abort(new Error("the user has left"));
  await assert.rejects(call, /the user has left/);
  assert.deepEqual([tokenSignal.aborted, storage.locked], [true, false]);
  await assert.rejects(vault.status({ signal: cancel.signal }), /the user has left/);
});

test("an abort during the last save keeps the lock, and the caller gets the result", async (t) => {
  const cancel = new AbortController();
  const storage = new MemoryStorage();
  storage.save = async () => {
    cancel.abort();
    await new Promise(setImmediate);
    assert.equal(storage.locked, true);
  };
  const vault = await open(t, { storage });
  assert.equal((await vault.status({ signal: cancel.signal })).state, "none");
  assert.deepEqual([cancel.signal.aborted, storage.locked], [true, false]);
});

test("an exception of the app is the cause of the error, and is not quoted", async (t) => {
  const cause = new RangeError("hunter2");
  const fail = () => Promise.reject(cause);
  const storage = Object.assign(new MemoryStorage(), { load: fail });
  for (const [options, kind] of [
    [{ token: fail }, sdk.TokenError],
    [{ storage }, sdk.StorageError],
  ]) {
    const error = await (await open(t, options)).status().catch((thrown) => thrown);
    assert.ok(error instanceof kind, error);
    assert.deepEqual([error.cause, error.charged], [cause, "no"]);
    assert.doesNotMatch(error.message, /hunter2/);
  }
  assert.equal(storage.locked, false);
});

test("a worker that cannot start is found before an attempt is saved or sent", async (t) => {
  t.mock.method(platform, "startWorker", () => assert.fail("not allowed"));
  const storage = new MemoryStorage();
  const vault = await open(t, { storage });
  await assert.rejects(vault.recover("a"), { name: "DeviceError", charged: "no" });
  assert.doesNotMatch(String(storage.state), /ke1/);
});

test("a token with half a character is blamed on the token function", async (t) => {
  const vault = await open(t, { token: () => "\ud800" });
  await assert.rejects(vault.status(), { name: "TokenError" });
});

test("a lock that cannot be released costs a warning, and not the result", async (t) => {
  const warnings = [];
  const storage = Object.assign(new MemoryStorage(), { tryLock: async () => assert.fail });
  const vault = await open(t, { storage, onWarning: (text) => warnings.push(text) });
  assert.equal((await vault.status()).state, "none");
  assert.deepEqual(warnings, ["the lock of the state could not be released"]);
});

test("a call that never gets the lock ends at its time limit", async (t) => {
  const storage = Object.assign(new MemoryStorage(), { locked: true });
  const vault = await open(t, { storage });
  await assert.rejects(vault.status({ timeoutMs: 50 }), {
    name: "StorageError",
    message: /in use/,
  });
});

test("an argument that cannot be used is refused by its name", async (t) => {
  const vault = await open(t);
  for (const [call, name, message] of [
    [() => open(t, { account: undefined }), "TypeError", /account/],
    [() => open(t, { token: undefined }), "TypeError", /token/],
    [() => open(t, { connection: undefined }), "TypeError", /connection/],
    [() => open(t, { storage: "state.json" }), "TypeError", /storage/],
    [() => open(t, { publicCertificates: "false" }), "TypeError", /publicCertificates/],
    [() => vault.recover(1234), "TypeError", /password/],
    [() => vault.recover(""), "InvalidArgumentError", /password/],
    [() => vault.recover("\ud800"), "InvalidArgumentError", /half a character/],
    [() => vault.register("a", new Uint8Array(32)), "TypeError", /options/],
    [() => vault.register("a", { backupKey: "key" }), "TypeError", /backupKey/],
    [() => vault.register("a", { backupKey: new Uint8Array() }), "InvalidArgumentError", /key/],
    [() => vault.register("a", { replace: true }), "TypeError", /replace/],
    [() => vault.delete("an id"), "TypeError", /options/],
    [() => vault.delete({ only: null }), "TypeError", /only/],
    [() => vault.delete({ final: "true" }), "TypeError", /final/],
    [() => vault.status({ timeoutMs: Infinity }), "InvalidArgumentError", /timeoutMs/],
  ]) {
    await assert.rejects(call, { name, message });
  }
});

test("a weak password has its own error, also with a key that the app supplies", async (t) => {
  const vault = await open(t);
  const backupKey = new Uint8Array(32);
  const reasons = { 1: "too-short", 777777: "repeated", Пароль: "common" };
  for (const [password, reason] of Object.entries(reasons)) {
    for (const call of [
      () => vault.register(password),
      () => vault.register(password, { backupKey }),
      () => vault.changePassword("the old one", password),
    ]) {
      await assert.rejects(call, { name: "WeakPasswordError", reason, charged: "no" });
      await assert.rejects(call, sdk.InvalidArgumentError);
    }
  }
});

test("the files of a connection are read relative to it, and a missing one is named", async (t) => {
  const folder = temporaryFolder(t);
  const { ca_pem, ...fields } = await emptyNode(t);
  const content = { ...fields, ca_file: "ca.pem" };
  const path = join(folder, "connection.json");
  writeFileSync(path, JSON.stringify(content));
  for (const connection of [path, content]) {
    await assert.rejects(open(t, { connection }), {
      name: "ConnectionFileError",
      message: /ca\.pem/,
    });
  }

  writeFileSync(join(folder, "ca.pem"), ca_pem);
  for (const connection of [path, pathToFileURL(path)]) {
    assert.equal((await (await open(t, { connection })).status()).state, "none");
  }
});

test("a previous vault needs a token of its own", async (t) => {
  const current = await emptyNode(t);
  const previous = { ...current, cluster_id: crypto.randomUUID() };
  await assert.rejects(open(t, { connection: { current, previous } }), /previousToken/);
});

test("by default each account has a file, whatever its name", async (t) => {
  process.env.XDG_STATE_HOME = temporaryFolder(t);
  for (const account of ["../alice", "../Alice", "a".repeat(255)]) {
    await (await open(t, { account, storage: undefined })).status();
  }
  const files = readdirSync(join(process.env.XDG_STATE_HOME, "quorumvault", "accounts"));
  assert.equal(files.filter((name) => name.endsWith(".json")).length, 3);
});

test("an option that was meant to protect a key is never ignored", async (t) => {
  const vault = await open(t, { token: () => assert.fail("the call has begun") });
  const key = new Uint8Array(32);
  for (const [call, message] of [
    [() => vault.delete({ registrationId: "an id" }), /no option registrationId/],
    [() => vault.delete({ only: undefined }), /only/],
    [() => vault.register("a", { key }), /no option key/],
    [() => vault.register("a", key.buffer), /options/],
    [() => vault.recover("a", AbortSignal.abort()), /options/],
    [() => sdk.parseDigits("0".repeat(64), ["an id"]), /options/],
    [() => sdk.parseDigits("0".repeat(64), { keyId: "an id" }), /no option keyId/],
    [async () => new sdk.EncryptionStream(key, { associated_data: "a" }), /no option associated_/],
  ]) {
    await assert.rejects(call, { name: "TypeError", message });
  }
});

test("a log that throws does not cost the caller its result", async (t) => {
  const storage = Object.assign(new MemoryStorage(), { tryLock: async () => assert.fail });
  const vault = await open(t, { storage, onWarning: assert.fail });
  const logged = t.mock.method(console, "warn", () => {});
  assert.equal((await vault.status()).state, "none");
  assert.match(logged.mock.calls[0].arguments[0], /could not be released/);
});

test("a missing flock is named in the error", { skip: process.platform !== "linux" }, async (t) => {
  const folder = temporaryFolder(t);
  const vault = await open(t, { storage: new sdk.FileStorage(join(folder, "state.json")) });
  const { PATH } = process.env;
  t.after(() => Object.assign(process.env, { PATH }));
  process.env.PATH = folder;
  await assert.rejects(vault.status(), { name: "StorageError", message: /install util-linux/ });
});

test("a state file that is too long is named in the message of the error", async (t) => {
  const path = join(temporaryFolder(t), "state.json");
  writeFileSync(path, "x".repeat(65_537));
  const vault = await open(t, { storage: new sdk.FileStorage(path) });
  await assert.rejects(vault.status(), { name: "StorageError", message: /more than 65536 bytes/ });
});
