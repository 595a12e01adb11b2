import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import * as sdk from "../dist/node.js";
import { deferred, MemoryStorage, open, temporaryFolder } from "./support.js";

/** A state with an unfinished guess and an unfinished registration, of another vault. */
const UNFINISHED = readFileSync(new URL("../../core/src/tests/python-state.json", import.meta.url));

async function withFile(t, content) {
  const folder = temporaryFolder(t);
  const path = join(folder, "state.json");
  if (content !== undefined) writeFileSync(path, content);
  return { folder, path, vault: await open(t, { storage: new sdk.FileStorage(path) }) };
}

const storageError = (reason) => ({ name: "StorageError", reason, charged: "no" });

test("a damaged file stays until the app removes it, and then the calls work", async (t) => {
  for (const content of ["", '{"vers', Buffer.of(0xff), "x".repeat(65_537)]) {
    const { folder, path, vault } = await withFile(t, content);
    writeFileSync(join(folder, ".state.json.new"), "left by a killed process");
    await assert.rejects(vault.status(), storageError("damaged"));
    assert.ok(existsSync(path));
    await vault.removeState();
    await vault.removeState();
    assert.deepEqual(readdirSync(folder), ["state.json.lock"]);
    assert.equal((await vault.status()).state, "none");
  }
});

test("a state that may still be needed is removed only by force", async (t) => {
  for (const [content, refusal] of [
    [UNFINISHED, { name: "UnfinishedError" }],
    ['{"format": 99}', storageError("too-new")],
  ]) {
    const { path, vault } = await withFile(t, content);
    await assert.rejects(vault.removeState(), refusal);
    await assert.rejects(vault.removeState({ force: "false" }), { name: "TypeError" });
    assert.deepEqual(readFileSync(path), Buffer.from(content));
    await vault.removeState({ force: true });
    assert.ok(!existsSync(path));
  }
});

test("the state of another vault is named, and is removed without a token", async (t) => {
  const storage = new MemoryStorage();
  await (await open(t, { storage })).status();
  const endpoints = [{ url: "http://localhost:9", node: 1, seat: 1 }];
  const connection = { cluster_id: crypto.randomUUID(), endpoints };
  const vault = await open(t, {
    storage,
    connection,
    publicCertificates: true,
    token: assert.fail,
  });
  await assert.rejects(vault.status(), storageError("other-vault"));
  await vault.removeState();
});

test("not even force removes a state that is in use", async (t) => {
  const { path, vault } = await withFile(t, "{");
  t.after(await new sdk.FileStorage(path).tryLock());
  await assert.rejects(vault.removeState({ force: true, timeoutMs: 50 }), storageError("in-use"));
  assert.ok(existsSync(path));
});

test("a storage that cannot remove gets an empty state", async (t) => {
  const storage = Object.assign(new MemoryStorage(), { state: "{", remove: assert.fail });
  const vault = await open(t, { storage });
  await vault.removeState();
  assert.equal((await vault.status()).state, "none");
});

test("the exception of an app's storage decides the reason", async (t) => {
  for (const [cause, reason] of [
    [new sdk.StorageError("the key is lost", { reason: "damaged" }), "damaged"],
    [new sdk.StorageError("no space", { reason: "full" }), "full"],
    [Object.assign(new Error(), { code: "ENOSPC" }), "full"],
    [Object.assign(new Error(), { code: "EDQUOT" }), "full"],
    [new DOMException("", "QuotaExceededError"), "full"],
    [new sdk.StorageError("the key store is locked"), "inaccessible"],
    [new sdk.StorageError("\ud800"), "inaccessible"],
    [{ reason: "damaged" }, "inaccessible"],
    [null, "inaccessible"],
  ]) {
    const load = () => Promise.reject(cause);
    const storage = Object.assign(new MemoryStorage(), { load, state: "kept" });
    const vault = await open(t, { storage });
    await assert.rejects(vault.status(), { ...storageError(reason), cause });
    await vault.removeState().catch(() => {});
    assert.equal(storage.state === "kept", reason !== "damaged");
  }
});

test("a lock that comes after the end of the call removes nothing, and is released", async (t) => {
  const [asked, lock, released] = [deferred(), deferred(), deferred()];
  const tryLock = () => {
    asked.resolve();
    return lock.promise;
  };
  const storage = Object.assign(new MemoryStorage(), { tryLock, state: "of a later call" });
  const vault = await open(t, { storage });
  const timers = t.mock.method(globalThis, "setTimeout");
  const call = vault.removeState({ force: true });
  await asked.promise;
  const [expire] = timers.mock.calls.at(-1).arguments;
  expire();
  await assert.rejects(call, storageError("inaccessible"));
  lock.resolve(released.resolve);
  await released.promise;
  assert.equal(storage.state, "of a later call");
});
