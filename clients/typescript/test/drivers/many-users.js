// Users of one server, each in their own AsyncLocalStorage, call every public function at once.
// They share the module, the workers and the connections.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { join } from "node:path";
import * as sdk from "../../dist/node.js";
import { platform } from "../../dist/platform.js";

const { connection, folder, tokens } = JSON.parse(process.argv[2]);
const current = new AsyncLocalStorage();
const called = new Set();
const mixUps = [];
platform.maxWorkers = () => 1;

/** The package catches what a callback throws, so a mix-up is only noted. */
function expectUser(user, place) {
  called.add(place);
  if (current.getStore() !== user) mixUps.push(`${user} was ${current.getStore()} in ${place}`);
}

/** Checks the user before and after each method of the object. */
function watched(user, object) {
  const call = async (name, ...values) => {
    expectUser(user, name);
    try {
      return await object[name](...values);
    } finally {
      expectUser(user, name);
    }
  };
  return new Proxy({}, { get: (_, name) => object[name] && call.bind(null, name) });
}

async function open(user) {
  const vault = await watched(user, sdk.Vault).open({
    connection,
    account: user,
    timeoutMs: 300_000,
    storage: watched(user, new sdk.FileStorage(join(folder, user))),
    token({ renew }) {
      expectUser(user, "token");
      return renew ? tokens[current.getStore()] : "expired";
    },
    onWarning: () => expectUser(user, "onWarning"),
    causeOfAWarning: true,
  });
  return watched(user, vault);
}

async function useVault(vault, user, backupKey) {
  await vault.register(user, { backupKey, allowWeakPassword: true });
  await assert.rejects(vault.recover("wrong"), sdk.WrongPasswordError);
  await vault.changePassword(user, "a new one");
  const [recovered] = await Promise.all([vault.recover("a new one"), vault.status()]);
  assert.deepEqual(recovered.backupKey, backupKey);
  await vault.resumeRegistration();
  await vault.abandonRegistration();
  await vault.delete({ only: recovered.registrationId });
  await vault.removeState();
}

/** A password check has no `timeoutMs`, and on a busy machine the queue uses up its 30 s. */
function allowTimeout(error) {
  assert.equal(error.reason, "timeout");
}

async function useKey(calls, user, key) {
  const [digits, keyIds] = [await calls.formatDigits(key), [await calls.keyId(key)]];
  await calls.confirmDigits(digits, key);
  assert.deepEqual(await calls.parseDigits(digits, { keyIds }), key);
  assert.deepEqual(
    await calls.parseDigits(digits.split("\n").reverse().join("\n"), { keyIds }),
    key,
  );
  const mistyped = (digits[0] === "a" ? "b" : "a") + digits.slice(1);
  await assert.rejects(calls.parseDigits(mistyped, { keyIds }), sdk.MistypedDigitsError);
  const verify = async (check) => assert.ok(await calls.checkPassword(user, key, check));
  await calls.createPasswordCheck(user, key).then(verify).catch(allowTimeout);
  const signal = current.run("another user", () => AbortSignal.timeout(1));
  await assert.rejects(calls.createPasswordCheck(user, key, { signal }), { name: "TimeoutError" });

  // Node has no authenticator, so these end with an error after they have used the core.
  const options = { beside: { digits }, appName: "Chat", label: user };
  assert.equal(await calls.passkeysAvailable(), false);
  await assert.rejects(calls.createPasskey(key, options), sdk.PasskeyError);
  await assert.rejects(calls.addPasskey(key, options), sdk.PasskeyError);
  await assert.rejects(calls.recoverWithPasskey(key), sdk.PasskeyError);
}

function useStreams(user, key) {
  const chunks = [key, new Uint8Array(2 << 20), key];
  const pull = (source) => {
    expectUser(user, "EncryptionStream");
    return chunks.length ? source.enqueue(chunks.pop()) : source.close();
  };
  return new ReadableStream({ pull })
    .pipeThrough(new sdk.EncryptionStream(key))
    .pipeThrough(new sdk.DecryptionStream(key))
    .pipeTo(new WritableStream({ write: () => expectUser(user, "DecryptionStream") }));
}

async function useEverything(user) {
  const calls = watched(user, sdk);
  await calls.setFileLocations({});
  const [vault, key] = await Promise.all([open(user), calls.generateBackupKey()]);
  await Promise.all([useVault(vault, user, key), useKey(calls, user, key), useStreams(user, key)]);
}

await Promise.all(Object.keys(tokens).map((user) => current.run(user, useEverything, user)));
const names = [...Object.keys(sdk), ...Object.getOwnPropertyNames(sdk.Vault.prototype)];
const functions = names.filter((name) => !/(Error|Storage|Vault|constructor)$/.test(name));
console.log(JSON.stringify({ mixUps, untried: functions.filter((name) => !called.has(name)) }));
